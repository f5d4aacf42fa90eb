//! The clients that run during a fault, and the checkers of their histories. The simplest load,
//! which the local demo shares, is the crate `standby-workload`.

pub mod api_server;
pub mod application;
pub mod checked;
pub mod default_client;
pub mod etcd;
pub mod netns;
pub mod records;
pub mod requests;
pub mod watchers;
pub mod zeo;
