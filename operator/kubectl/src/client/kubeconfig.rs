//! Reads the kubeconfig as kubectl does. kube-client's own loader fails on a missing file in
//! `KUBECONFIG`, and on some values of `NO_PROXY`.

use std::path::{Path, PathBuf};

use kube::Config;
use kube::config::{ExecAuthCluster, Kubeconfig, KubeconfigError};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

type Result<T> = std::result::Result<T, KubeconfigError>;

/// Reads the `explicit` file, or else merges those in `KUBECONFIG`, or else reads the default one.
pub(super) fn read(explicit: Option<&Path>) -> Result<Kubeconfig> {
    if let Some(path) = explicit {
        return Kubeconfig::read_from(path);
    }
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let existing: Vec<PathBuf> = std::env::split_paths(&listed)
        .filter(|path| path.exists())
        .collect();
    if existing.is_empty() {
        // This reads the default file, or fails with the name of the first listed one.
        return Kubeconfig::read();
    }
    existing
        .iter()
        .try_fold(Kubeconfig::default(), |merged, path| {
            let mut next = Kubeconfig::read_from(path)?;
            // kubectl writes an empty name into a file that selects no context.
            next.current_context.take_if(|name| name.is_empty());
            merged.merge(next)
        })
}

/// The configuration of the context `name`. It has a proxy only if the cluster's entry sets `proxy-url`.
pub(super) fn select(kubeconfig: Kubeconfig, name: &str) -> Result<Config> {
    let context = kubeconfig
        .contexts
        .into_iter()
        .find(|named| named.name == name);
    let context = context.and_then(|named| named.context);
    let context = context.ok_or_else(|| KubeconfigError::LoadContext(name.to_owned()))?;
    let cluster = kubeconfig
        .clusters
        .into_iter()
        .find(|named| named.name == context.cluster);
    let cluster = cluster.and_then(|named| named.cluster);
    let cluster = cluster.ok_or(KubeconfigError::LoadClusterOfContext(context.cluster))?;
    let user = kubeconfig
        .auth_infos
        .into_iter()
        .find(|named| Some(&named.name) == context.user.as_ref());

    let server = cluster
        .server
        .as_ref()
        .ok_or(KubeconfigError::MissingClusterUrl)?;
    let mut config = Config::new(server.parse().map_err(KubeconfigError::ParseClusterUrl)?);
    // This also loads the CAs, from their file or from the kubeconfig itself.
    let cluster_info = ExecAuthCluster::try_from(&cluster)?;
    config.root_cert = cluster_info
        .certificate_authority_data
        .as_deref()
        .map(certificates);
    config.auth_info = user.and_then(|named| named.auth_info).unwrap_or_default();
    if let Some(exec) = &mut config.auth_info.exec
        && exec.provide_cluster_info
    {
        exec.cluster = Some(cluster_info);
    }
    if let Some(namespace) = context.namespace.filter(|namespace| !namespace.is_empty()) {
        config.default_namespace = namespace;
    }
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify.unwrap_or(false);
    config.tls_server_name = cluster.tls_server_name;
    let proxy = cluster
        .proxy_url
        .filter(|url| !url.is_empty())
        .map(|url| url.parse());
    config.proxy_url = proxy.transpose().map_err(KubeconfigError::ParseProxyUrl)?;
    Ok(config)
}

/// Parses the certificates in `pem`. Like kubectl, it skips anything else.
fn certificates(pem: &[u8]) -> Vec<Vec<u8>> {
    let certificates = CertificateDer::pem_slice_iter(pem).flatten();
    certificates
        .map(|certificate| certificate.to_vec())
        .collect()
}
