//! Moving in from a running etcd.

pub mod etcd_bootstrap;
pub mod etcd_cutover;
pub mod kamaji_cutover;
pub mod patroni_cutover;
pub mod patroni_same_names;
mod source;
mod steps;
