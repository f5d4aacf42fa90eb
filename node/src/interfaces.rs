//! The client protocols that the node can serve. No other module names their crates.

pub(crate) use standby_etcd::command::lacks_space_to_delete;
pub use standby_etcd::interface::{Etcd, EtcdOptions, Quota};
pub use standby_zeo::interface::{Zeo, ZeoOptions};
