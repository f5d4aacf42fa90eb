//! Tests of the Kubernetes objects that the operator builds for a cluster.

mod access;
mod default_deny;
mod etcd;
mod groups;
mod inherited;
mod network;
mod objects;
mod pki;
mod pod_template;
mod pods;
mod relay;
mod resource_quota;
mod routes;
mod storage;
mod user_tls;
mod zeo;
mod zeo_clients;
