//! The client protocols that the node can serve. No other module names their crates.

pub use standby_etcd::interface::{Etcd, EtcdOptions, Quota};
pub use standby_zeo::interface::{Zeo, ZeoOptions};
