//! Installation, configuration, upgrades and deletion.

pub mod admission_policy;
pub mod adopt;
pub mod all_features;
pub mod bad_resources;
pub mod delete;
pub mod dist;
pub mod drain;
pub mod drain_crowded;
pub mod eviction_refused;
pub mod hibernate;
pub mod host_tainted;
pub mod install;
pub mod invalid_spec;
pub mod monitoring;
pub mod owner_permissions;
pub mod pause;
pub mod plugin;
pub mod pod_options;
pub mod quotas_and_one_host;
pub mod registry_install;
pub mod rolling_restart;
pub mod scale;
pub mod upgrade;
pub mod upgrade_from_release;
pub mod upgrade_skipping_release;
pub mod upgrade_with_backups;
