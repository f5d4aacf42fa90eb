//! Moving in from a running etcd.

pub mod etcd_bootstrap;
pub mod etcd_cutover;
mod source;
mod steps;
