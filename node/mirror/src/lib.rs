//! Moves a running etcd, the source, into a cluster: [`Bootstrap`] copies it, and [`Mirror`] follows
//! it and cuts over. Comments cite the rules M1 to M5 of `docs/dev/protocol.md`.

#![forbid(unsafe_code)]

mod bootstrap;
mod connection;
mod fingerprint;
mod follower;
mod frozen;
mod keys;
mod kine;
mod limits;
mod mirror;
mod omissions;
mod options;
mod plan;
mod revisions;
mod source;
mod spool;
mod status;
mod target;
mod v2;
mod volume;
mod warning;

pub use bootstrap::{Bootstrap, Copied};
pub use fingerprint::fingerprint;
pub use keys::KeyClient;
pub use omissions::Omissions;
pub use options::SourceOptions;
pub use status::Mirror;
pub use target::Dial;
