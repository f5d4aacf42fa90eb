//! Validates `spec.etcd` or `spec.zeo` and turns it into the node's flags. Everything else that
//! depends on the interface is in its [`Profile`](standby_api::profile::Profile).

mod etcd;
mod zeo;

use std::collections::BTreeMap;

use serde_json::Value;
use standby_api::{EtcdOptions, Interface, PasswordSecret};

pub(crate) use self::etcd::default_quota;
pub(super) use self::etcd::leaves_compaction_to_clients;
use super::invalid::Invalid;
use super::pod_settings::PodSettings;
use super::validated::ValidatedStorage;

/// The validated settings of a cluster's interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InterfaceOptions {
    /// The flags that every pod of this interface has.
    pub(crate) flags: Vec<String>,
    /// The flags that a pod has only if the spec sets their field.
    pub(crate) optional_flags: Vec<String>,
    /// The settings as they enter the pod hash.
    pub(crate) hashed: BTreeMap<&'static str, Value>,
    /// etcd's quota, unless it follows the size of the volume.
    pub(crate) quota_bytes: Option<u64>,
    /// The quota of each etcd tenant.
    pub(crate) tenant_quota_bytes: Option<u64>,
    /// The Secret with the password of etcd's root user.
    pub root_password: Option<PasswordSecret>,
}

/// Validates the settings and appends their errors to `errors`. The result is usable even then, to
/// recreate a pod that a failover needs. Without `storage`, any quota fits.
pub(super) fn validate(
    pod: &PodSettings,
    given: Interface,
    storage: Option<&ValidatedStorage>,
    errors: &mut Vec<Invalid>,
) -> InterfaceOptions {
    let sections = [
        (
            "spec.etcd",
            Interface::Etcd,
            pod.etcd != EtcdOptions::default(),
        ),
        ("spec.zeo", Interface::Zeo, pod.zeo.is_some()),
    ];
    for (field, needs, is_set) in sections {
        if is_set && given != needs {
            errors.push(Invalid::other_interface(field, needs, given));
        }
    }
    match given {
        Interface::Etcd => etcd::validate(&pod.etcd, storage, errors),
        Interface::Zeo => zeo::validate(&pod.zeo.clone().unwrap_or_default(), errors),
    }
}
