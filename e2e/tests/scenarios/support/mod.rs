//! What several tests share.

pub mod auth;
pub mod backups;
pub mod busybox;
pub mod cert_manager;
pub mod client_pod;
pub mod forced_promotion;
pub mod groups;
pub mod kamaji;
pub mod local_path;
pub mod outages;
pub mod patroni;
pub mod planned_changes;
pub mod registry;
pub mod relay_client;
pub mod relays;
pub mod selftest;
pub mod sites;
pub mod slow_nodes;
pub mod tenants;
pub mod troubleshooting;
pub mod velero;
pub mod volumes;
