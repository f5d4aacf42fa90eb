//! The output of `connect`: variables for etcdctl, or a `ZConfig` section.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use jiff::Timestamp;
use serde::Serialize;
use standby_api::{Interface, StandbyCluster};

use super::credentials::{CA, CERTIFICATE, Credentials, KEY, PASSWORD};
use crate::document::Header;
use crate::limits::CONNECT_LOGIN_MS;
use crate::output::quoted;
use crate::render::Render;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ConnectionDocument<'a> {
    #[serde(flatten)]
    header: Header,
    address: SocketAddr,
    primary: &'a str,
    directory: &'a str,
    environment: BTreeMap<&'static str, String>,
    password_file: Option<String>,
    zconfig: Option<String>,
    notes: &'a [String],
}

impl<'a> ConnectionDocument<'a> {
    pub fn new(
        cluster: &StandbyCluster,
        address: SocketAddr,
        primary: &'a str,
        directory: &'a str,
        credentials: &'a Credentials,
    ) -> Self {
        let spec = &cluster.spec;
        let files = &credentials.files;
        let file = |name: &str| files.get(name).map(|_| format!("{directory}/{name}"));
        let server = format!("{}:{}", credentials.server_name, address.port());
        let url = spec.interface.profile().url(spec.tls.client, &server);
        let login_timeout = (spec.etcd.auth.as_ref()).map(|_| format!("{CONNECT_LOGIN_MS}ms"));
        let variables = [
            ("ETCDCTL_ENDPOINTS", Some(url)),
            ("ETCDCTL_CACERT", file(CA)),
            ("ETCDCTL_CERT", file(CERTIFICATE)),
            ("ETCDCTL_KEY", file(KEY)),
            ("ETCDCTL_DIAL_TIMEOUT", login_timeout),
            ("ETCDCTL_USER", file(PASSWORD).map(|_| "root".to_owned())),
        ];
        let is_zeo = spec.interface == Interface::Zeo;
        let variables = variables.into_iter().filter(|_| !is_zeo);
        Self {
            header: Header::of("Connection", cluster),
            address,
            primary,
            directory,
            environment: variables
                .filter_map(|(name, value)| Some((name, value?)))
                .collect(),
            password_file: file(PASSWORD),
            zconfig: is_zeo.then(|| zconfig(cluster, address, directory, credentials)),
            notes: &credentials.notes,
        }
    }
}

impl Render for ConnectionDocument<'_> {
    fn render(&self, _: Timestamp) -> String {
        let variables = (self.environment.iter())
            .map(|(name, value)| format!("export {name}={}\n", quoted(value)));
        let password = (self.password_file.iter())
            .map(|file| format!("export ETCDCTL_PASSWORD=\"$(cat {})\"\n", quoted(file)));
        variables
            .chain(password)
            .chain(self.zconfig.clone())
            .collect()
    }
}

fn zconfig(
    cluster: &StandbyCluster,
    address: SocketAddr,
    directory: &str,
    credentials: &Credentials,
) -> String {
    let directory = directory.replace('$', "$$");
    let storage = cluster.spec.zeo.clone().unwrap_or_default().storage_name;
    let mut lines = vec![
        "%import ZEO".to_owned(),
        "<clientstorage>".to_owned(),
        format!("  server {address}"),
        format!("  storage {storage}"),
        format!("  blob-dir {directory}/blobcache"),
    ];
    if credentials.files.contains_key(CA) {
        lines.extend([
            "  <ssl>".to_owned(),
            format!("    certificate {directory}/{CERTIFICATE}"),
            format!("    key {directory}/{KEY}"),
            format!("    authenticate {directory}/{CA}"),
            format!("    server-hostname {}", credentials.server_name),
            "  </ssl>".to_owned(),
        ]);
    }
    lines.join("\n") + "\n</clientstorage>\n"
}
