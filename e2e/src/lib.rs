//! The end-to-end harness of Standby: a local multi-node Kubernetes, fault injection, load
//! generators and consistency checkers. Used by the e2e tests, the demo and the benchmarks; not
//! part of the product.

pub mod application;
pub mod bench;
pub mod cargo;
pub mod checked_load;
pub mod checked_workload;
pub mod cluster;
pub mod command;
pub mod conformance;
pub mod database;
pub mod default_client;
pub mod demo;
pub mod dist;
pub mod error;
pub mod etcd;
pub mod failover;
pub mod faults;
pub mod fixture;
pub mod go_binaries;
pub mod images;
pub mod interface;
pub mod kubernetes;
pub mod limits;
pub mod manual;
pub mod operator;
pub mod paths;
pub mod plugin;
pub mod progress;
pub mod prometheus;
pub mod records;
pub mod released;
pub mod s3;
pub mod soak;
pub mod workload;
pub mod zeo;
