//! A `standby-node` command line that uses a store or an etcd, with the volumes that its flags name.

use std::fmt::Display;

use k8s_openapi::api::core::v1::{EnvVar, SecretVolumeSource, Volume, VolumeMount};
use standby_api::backup::{Addressing, Checksum, Store};
use standby_api::migration::EtcdSource;

use crate::resources::{limits, pod};
use crate::spec::validate::ValidatedCluster;

/// The name of the pod's volume for a store on a PVC. It also names the flag `--volume-dir`.
pub(super) const STORE_VOLUME: &str = "volume";
/// The directory at which a store's PVC is mounted.
const STORE_DIR: &str = "/mnt/backups";

/// The URL of `directory` below that of the store.
pub(super) fn url(store: &Store, directory: &str) -> String {
    let (scheme, path) = store.url.split_once("://").unwrap_or_default();
    format!("{scheme}://{}{directory}", path.trim_end_matches('/'))
}

/// Keeps the kubelet from expanding `$(NAME)` in a user's text.
fn literal(value: impl Display) -> String {
    value.to_string().replace('$', "$$")
}

#[derive(Default)]
pub(super) struct Command {
    pub arguments: Vec<String>,
    pub variables: Vec<EnvVar>,
    pub mounts: Vec<VolumeMount>,
    pub volumes: Vec<Volume>,
}

impl Command {
    fn bare(verb: &str) -> Self {
        Self {
            arguments: vec![verb.to_owned()],
            ..Self::default()
        }
    }

    /// Starts the command `verb` on a running etcd.
    pub(super) fn on_etcd(verb: &str, source: &EtcdSource) -> Self {
        let mut command = Self::bare(verb);
        command.flag("log-format", "json");
        let urls = source.endpoints.iter().map(|url| url.trim_end_matches('/'));
        command.flag("etcd-endpoints", urls.collect::<Vec<_>>().join(","));
        if let Some(reference) = &source.credentials_secret {
            command.secret("etcd-credentials", &reference.name, true);
        }
        command
    }

    /// Starts the command `verb` on `directory` below the store's URL.
    pub(super) fn new(
        verb: &str,
        cluster: &ValidatedCluster,
        store: &Store,
        directory: &str,
    ) -> Self {
        let mut command = Self::bare(verb);
        command.flag("interface", cluster.profile().name);
        command.flag("log-format", "json");
        command.flag("url", url(store, directory));
        if let Some(volume) = &store.volume {
            command.mount(
                STORE_VOLUME,
                STORE_DIR.to_owned(),
                pod::claim(volume.claim_name.clone()),
            );
        }
        command.optional("endpoint", store.endpoint.as_ref());
        command.optional("region", store.region.as_ref());
        let is_virtual = store.addressing == Some(Addressing::VirtualHosted);
        command.optional("addressing", is_virtual.then_some("virtual-hosted"));
        let checksum = (store.checksum == Checksum::Sha256).then_some("sha256");
        command.optional("checksum", checksum);
        command.optional(
            "server-side-encryption",
            store.server_side_encryption.as_ref(),
        );
        command.optional("kms-key-id", store.kms_key_id.as_ref());
        command.switch("workload-identity", store.workload_identity.is_some());
        for (name, reference) in [
            ("credentials", &store.credentials_secret),
            ("ca", &store.ca_secret),
            ("encryption", &store.encryption_secret),
        ] {
            // Optional, so that the process starts and reports what is missing. The kubelet would
            // only wait.
            if let Some(reference) = reference {
                command.secret(name, &reference.name, true);
            }
        }
        command
    }

    pub(super) fn flag(&mut self, name: &str, value: impl Display) {
        self.arguments.push(format!("--{name}={}", literal(value)));
    }

    pub(super) fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.flag(name, value);
        }
    }

    pub(super) fn switch(&mut self, name: &str, is_on: bool) {
        self.arguments.extend(is_on.then(|| format!("--{name}")));
    }

    /// Passes a setting as a variable, which an older image ignores. It would refuse an unknown flag.
    pub(super) fn variable(&mut self, name: &str, value: impl Display) {
        self.variables.push(pod::variable(name, literal(value)));
    }

    /// Passes `requireEncryption` if it is set. The node derives its default from the keys.
    pub(super) fn require_encryption(&mut self, store: &Store) {
        match store.require_encryption {
            Some(true) => self.switch("require-encryption", true),
            Some(false) => self.variable("STANDBY_REQUIRE_ENCRYPTION", false),
            None => {}
        }
    }

    /// Mounts a whole Secret, so that its updates arrive, and passes it as `--NAME-dir`.
    pub(super) fn secret(&mut self, name: &str, secret: &str, optional: bool) {
        let volume = Volume {
            secret: Some(SecretVolumeSource {
                optional: Some(optional),
                ..pod::secret_source(secret)
            }),
            ..Volume::default()
        };
        self.mount(name, format!("/etc/standby/{name}"), volume);
    }

    /// Mounts the volume that a restore or verification writes to. Both end with a result.
    pub(super) fn data(&mut self, volume: Volume) {
        self.mount("data", limits::DATA_DIR.to_owned(), volume);
        self.report_result();
    }

    /// Makes the result the container's termination message.
    pub(super) fn report_result(&mut self) {
        self.flag("termination-log", "/dev/termination-log");
    }

    fn mount(&mut self, name: &str, mount_path: String, volume: Volume) {
        self.flag(&format!("{name}-dir"), &mount_path);
        let name = name.to_owned();
        self.mounts.push(VolumeMount {
            name: name.clone(),
            mount_path,
            read_only: volume.secret.is_some().then_some(true),
            ..VolumeMount::default()
        });
        self.volumes.push(Volume { name, ..volume });
    }
}
