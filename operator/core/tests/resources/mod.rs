//! Tests of the Kubernetes objects that the operator builds for a cluster.

mod groups;
mod objects;
mod pki;
mod zeo;
mod zeo_clients;
