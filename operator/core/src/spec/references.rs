//! Finds the Secrets and `ConfigMap`s without which the kubelet does not start a pod.

use k8s_openapi::api::core::v1::{Container, KeyToPath, PodSpec, Volume};

/// The kind of a referenced object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A Secret.
    Secret,
    /// A `ConfigMap`.
    ConfigMap,
}

/// An object in the pod's namespace that the pod needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The object's kind.
    pub kind: Kind,
    /// The object's name.
    pub name: &'a String,
    /// The keys that it must have.
    pub keys: Vec<&'a str>,
}

/// What `spec` needs. The kubelet skips a volume that no container mounts.
pub(super) fn of(spec: &PodSpec) -> Vec<Reference<'_>> {
    let containers = spec
        .init_containers
        .iter()
        .flatten()
        .chain(&spec.containers);
    let mounts =
        (containers.clone()).flat_map(|container| container.volume_mounts.iter().flatten());
    let volumes = spec.volumes.iter().flatten();
    volumes
        .filter(|volume| mounts.clone().any(|mount| mount.name == volume.name))
        .flat_map(of_volume)
        .chain(containers.flat_map(of_variables))
        .collect()
}

fn required<'a>(
    kind: Kind,
    name: &'a String,
    keys: Vec<&'a str>,
    optional: Option<bool>,
) -> Option<Reference<'a>> {
    (optional != Some(true)).then_some(Reference { kind, name, keys })
}

fn of_volume(volume: &Volume) -> Vec<Reference<'_>> {
    fn keys(items: Option<&[KeyToPath]>) -> Vec<&str> {
        items.into_iter().flatten().map(|item| &*item.key).collect()
    }
    let mut all = Vec::new();
    if let Some(secret) = &volume.secret
        && let Some(name) = &secret.secret_name
    {
        let keys = keys(secret.items.as_deref());
        all.extend(required(Kind::Secret, name, keys, secret.optional));
    }
    if let Some(map) = &volume.config_map {
        let keys = keys(map.items.as_deref());
        all.extend(required(Kind::ConfigMap, &map.name, keys, map.optional));
    }
    for source in volume
        .projected
        .iter()
        .flat_map(|all| all.sources.iter().flatten())
    {
        if let Some(secret) = &source.secret {
            let keys = keys(secret.items.as_deref());
            all.extend(required(Kind::Secret, &secret.name, keys, secret.optional));
        }
        if let Some(map) = &source.config_map {
            let keys = keys(map.items.as_deref());
            all.extend(required(Kind::ConfigMap, &map.name, keys, map.optional));
        }
    }
    all
}

/// A Secret for a variable is left out, because a CSI driver may create it only for a pod that mounts
/// its volume.
fn of_variables(container: &Container) -> impl Iterator<Item = Reference<'_>> {
    let single = container.env.iter().flatten().filter_map(|variable| {
        let map = variable.value_from.as_ref()?.config_map_key_ref.as_ref()?;
        required(Kind::ConfigMap, &map.name, vec![&map.key], map.optional)
    });
    let whole = container.env_from.iter().flatten().filter_map(|source| {
        let map = source.config_map_ref.as_ref()?;
        required(Kind::ConfigMap, &map.name, Vec::new(), map.optional)
    });
    single.chain(whole)
}
