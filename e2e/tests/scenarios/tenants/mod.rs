//! Other tenants and applications in the same Kubernetes.

pub mod foreign_finalizer;
pub mod foreign_secrets;
pub mod idle_connections;
pub mod neighbors;
pub mod odd_objects;
