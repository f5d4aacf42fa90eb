//! Tests of the ZEO server with unmodified Python clients, on loopback. The clients' side is in
//! `python/`.

mod conformance;
mod differential;
mod driver;
mod failover;
mod field;
mod migration;
mod support;
