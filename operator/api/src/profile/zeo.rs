//! Client configuration for a ZEO cluster, as `ZConfig` and as zodburi.

use kube::ResourceExt;
use standby_core::route::{ZEO_READ_ONLY_PORT, ZEO_READ_WRITE_PORT};

use super::Snippet;
use crate::cluster::{Client, StandbyCluster};

pub(super) const SCHEME: &str = "zeo";

/// Where the snippets expect the client Secret.
const TLS_DIR: &str = "/etc/zeo/tls";
/// The client's blob cache. Without one, a client cannot load or store blobs.
const BLOB_DIR: &str = "var/blobcache";

/// One Service of a cluster, as a client sees it.
struct Target {
    /// `host:port`. The host is one of the names in the nodes' certificates.
    address: String,
    storage: String,
    read_only: bool,
    /// The name of the client Secret, unless TLS is disabled.
    secret: Option<String>,
}

pub(super) fn snippets(cluster: &StandbyCluster) -> Vec<Snippet> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let has_tls = cluster.spec.tls.client != Client::Disabled;
    let target = |suffix: &str, port: u16| Target {
        address: format!("{name}-{suffix}.{namespace}.svc:{port}"),
        storage: cluster.spec.zeo.clone().unwrap_or_default().storage_name,
        read_only: port == ZEO_READ_ONLY_PORT,
        secret: has_tls.then(|| format!("{name}-client-tls")),
    };
    let (writes, reads) = match cluster.spec.relay {
        Some(_) => ("relay", "relay"),
        None => ("rw", "ro"),
    };
    let targets = [
        target(writes, ZEO_READ_WRITE_PORT),
        target(reads, ZEO_READ_ONLY_PORT),
    ];
    let zconfig = targets.iter().map(Target::zconfig);
    zconfig.chain(targets.iter().map(Target::uri)).collect()
}

impl Target {
    /// Uses ZEO's `<clientstorage>`, because ZODB's older `<zeoclient>` has no `<ssl>` section.
    fn zconfig(&self) -> Snippet {
        let mut lines = vec![
            "%import ZEO".to_owned(),
            "<clientstorage>".to_owned(),
            format!("  server {}", self.address),
            format!("  storage {}", self.storage),
            format!("  blob-dir {BLOB_DIR}"),
        ];
        if self.read_only {
            lines.push("  read-only true".to_owned());
        }
        if self.secret.is_some() {
            // The section requires a certificate even if the server asks for none.
            lines.extend([
                "  <ssl>".to_owned(),
                format!("    certificate {TLS_DIR}/tls.crt"),
                format!("    key {TLS_DIR}/tls.key"),
                format!("    authenticate {TLS_DIR}/ca.crt"),
                "  </ssl>".to_owned(),
            ]);
        }
        lines.push("</clientstorage>".to_owned());
        let mount = |secret| format!("mount the Secret {secret} at {TLS_DIR}");
        Snippet {
            format: "ZConfig",
            read_only: self.read_only,
            note: self.secret.as_ref().map(mount),
            text: lines.join("\n"),
        }
    }

    fn uri(&self) -> Snippet {
        let (note, text) = if self.secret.is_some() {
            let suffix = if self.read_only { "ro" } else { "rw" };
            let path = format!("/etc/zeo/{suffix}.conf");
            let note = format!("{SCHEME}:// has no TLS options, so save the ZConfig as {path}");
            (Some(note), format!("zconfig://{path}"))
        } else {
            let address = &self.address;
            let storage = &self.storage;
            let mode = if self.read_only {
                "&read_only=true"
            } else {
                ""
            };
            let uri = format!("{SCHEME}://{address}?storage={storage}&blob_dir={BLOB_DIR}{mode}");
            (None, uri)
        };
        Snippet {
            format: "zodburi",
            read_only: self.read_only,
            note,
            text,
        }
    }
}
