//! The crate's integration tests. They share one binary, which saves a link, and which is named
//! `differential` after its main test.

mod client_port;
mod differential;
mod support;
