//! The volumes of a node's pod. Their names and paths must be among those that a pod template may
//! not use.

use k8s_openapi::api::core::v1::{
    KeyToPath, PersistentVolumeClaimVolumeSource, SecretVolumeSource, Volume, VolumeMount,
};

use crate::resources::secret_keys::{KEY_CA, KEY_CERTIFICATE, KEY_PRIVATE};
use crate::resources::{limits, secret};
use crate::spec::pod_settings::PodSettings;
use crate::spec::pod_template;
use crate::spec::references::{Kind, Reference};
use crate::spec::validate::ValidatedCluster;

const VOLUME_DATA: &str = "data";

/// A Secret that the node reads.
struct SecretMount {
    volume: &'static str,
    path: &'static str,
    source: SecretVolumeSource,
}

impl SecretMount {
    fn new(volume: &'static str, path: &'static str, secret: &str) -> Self {
        Self {
            volume,
            path,
            source: secret_source(secret),
        }
    }

    /// Mounts only `key`, as the file `path`. May be repeated for further keys.
    fn with_key(mut self, key: &str, path: &str) -> Self {
        self.source.items.get_or_insert_default().push(KeyToPath {
            key: key.to_owned(),
            path: path.to_owned(),
            ..KeyToPath::default()
        });
        self
    }
}

pub(crate) fn secret_source(secret: &str) -> SecretVolumeSource {
    SecretVolumeSource {
        secret_name: Some(secret.to_owned()),
        default_mode: Some(limits::TLS_FILE_MODE),
        ..SecretVolumeSource::default()
    }
}

/// A volume that is the PVC `name`.
pub(crate) fn claim(name: String) -> Volume {
    Volume {
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: name,
            read_only: None,
        }),
        ..Volume::default()
    }
}

/// The Secret with which the node connects to another site. A home site needs it too, to announce
/// a forced promotion. Replica groups stay within their site.
pub(super) fn site_secret(cluster: &ValidatedCluster) -> Option<&String> {
    let replica_of = cluster.sites.replica_of.as_ref()?;
    cluster.group.is_none().then_some(&replica_of.secret_name)
}

fn secrets(cluster: &ValidatedCluster, pod: &str) -> Vec<SecretMount> {
    let own = secret::node_name(pod);
    let mut all = vec![SecretMount::new("tls", limits::TLS_DIR, &own)];
    if let Some(secret) = site_secret(cluster) {
        let mut site = SecretMount::new("site", limits::SITE_DIR, secret);
        // Without the Secret, the node must still start and serve what it has.
        site.source.optional = Some(true);
        all.push(site);
    }
    if let Some(secret) = &cluster.pod.tls.server_secret {
        let server = SecretMount::new("standby-server-tls", limits::SERVER_TLS_DIR, &secret.name);
        let server = server.with_key(KEY_CERTIFICATE, KEY_CERTIFICATE);
        all.push(server.with_key(KEY_PRIVATE, KEY_PRIVATE));
    }
    if let Some(secret) = &cluster.pod.tls.client_ca_secret {
        // The Secret may also hold the CA's private key.
        let trusted = SecretMount::new("standby-client-ca", limits::CLIENT_CA_DIR, &secret.name);
        all.push(trusted.with_key(&secret.key, KEY_CA));
    }
    if let Some(secret) = &cluster.pod.interface_options.root_password {
        let auth = SecretMount::new("standby-auth", limits::AUTH_DIR, &secret.name);
        all.push(auth.with_key(&secret.key, limits::ROOT_PASSWORD_FILE));
    }
    all
}

/// The user's objects without which a pod cannot start, each with the field that names it.
#[must_use]
pub fn references(pod: &PodSettings) -> Vec<(&'static str, Reference<'_>)> {
    let (mut all, kind) = (Vec::new(), Kind::Secret);
    let mut add = |field, name, keys| all.push((field, Reference { kind, name, keys }));
    if let Some(secret) = &pod.tls.server_secret {
        let keys = vec![KEY_CERTIFICATE, KEY_PRIVATE];
        add("spec.tls.serverSecret", &secret.name, keys);
    }
    if let Some(secret) = &pod.tls.client_ca_secret {
        add("spec.tls.clientCASecret", &secret.name, vec![&secret.key]);
    }
    if let Some(secret) = &pod.interface_options.root_password {
        let field = "spec.etcd.auth.rootPasswordSecret";
        add(field, &secret.name, vec![&secret.key]);
    }
    let of_template = pod.template.references().into_iter();
    all.extend(of_template.map(|object| (pod_template::ROOT, object)));
    all
}

pub(super) fn mounts(cluster: &ValidatedCluster, pod: &str) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str, read_only: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    };
    let data = mount(VOLUME_DATA, limits::DATA_DIR, false);
    let secrets = secrets(cluster, pod).into_iter();
    let secrets = secrets.map(|secret| mount(secret.volume, secret.path, true));
    [data].into_iter().chain(secrets).collect()
}

pub(super) fn volumes(cluster: &ValidatedCluster, pod: &str) -> Vec<Volume> {
    let data = Volume {
        name: VOLUME_DATA.to_owned(),
        ..claim(pod.to_owned())
    };
    let secrets = secrets(cluster, pod).into_iter().map(|secret| Volume {
        name: secret.volume.to_owned(),
        secret: Some(secret.source),
        ..Volume::default()
    });
    [data].into_iter().chain(secrets).collect()
}
