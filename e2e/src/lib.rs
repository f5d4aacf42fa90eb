//! The end-to-end harness of Standby: a local multi-node Kubernetes, fault injection, load
//! generators and consistency checkers. Used by the e2e tests, the demo and the benchmarks; not
//! part of the product.

pub mod audit;
pub mod bench;
pub mod cargo;
pub mod cluster;
pub mod command;
pub mod demo;
pub mod error;
pub mod etcd;
pub mod failover;
pub mod faults;
pub mod harm;
pub mod images;
pub mod kubernetes;
pub mod limits;
pub mod parts;
pub mod plugin;
pub mod product;
pub mod progress;
pub mod released;
pub mod scene;
pub mod soak;
pub mod workload;
