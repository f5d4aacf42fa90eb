//! The end-to-end harness of Standby: a local multi-node Kubernetes, fault injection, load
//! generators and consistency checkers. Used by the e2e tests, the demo and the benchmarks; not
//! part of the product.

pub mod backups;
pub mod cluster;
pub mod conformance;
pub mod database;
pub mod etcd;
pub mod failover;
pub mod faults;
pub mod fixture;
pub mod healthy;
pub mod interface;
pub mod kubernetes;
pub mod limits;
pub mod load;
pub mod manual;
pub mod operator;
pub mod plugin;
pub mod prometheus;
pub mod s3;

pub use standby_dist::{cargo, images, programs, released};
pub use standby_e2e_base::{command, error, paths, progress};
