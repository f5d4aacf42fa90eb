//! Builds the Kubernetes objects of a cluster from its validated spec, one file per kind.
//!
//! Each object holds every field that the operator manages, as server-side apply requires.

pub mod backup;
pub mod ca_rotation;
pub mod credentials;
pub mod endpoint_slice;
pub mod endpoints;
pub mod expiry;
pub mod feed;
pub mod group;
pub mod inherited;
pub mod limits;
pub mod meta;
pub mod network_policy;
pub mod origin;
pub mod pdb;
pub mod pki;
pub mod pod;
pub mod protection;
pub mod pvc;
pub mod relay;
pub mod secret;
pub mod secret_keys;
pub mod service;
pub mod view;
