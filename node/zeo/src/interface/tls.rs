//! TLS of a standalone server, set up like the `<ssl>` section of `runzeo`: clients must present a
//! certificate that is either issued by a listed CA or itself listed.

use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use standby_interface::tls::{ClientVerifier, PemError, PemFile, ServerConfigs};

/// Reads the server's certificate and key, and the file or directory that authenticates clients.
/// Without `key`, the certificate's file holds it.
pub(super) fn server_config(
    certificate: &Path,
    key: Option<&Path>,
    ca: &Path,
) -> Result<ServerConfigs, PemError> {
    let chain = PemFile::read("--zeo-tls-cert", certificate)?;
    let key = key.map(|key| PemFile::read("--zeo-tls-key", key));
    let identity = chain.with_key(key.transpose()?.as_ref().unwrap_or(&chain))?;
    let verifier = ClientVerifier::like_runzeo("--zeo-tls-ca", ca)?;
    verifier.warn_of_expired_cas(UnixTime::now());
    let verifier = Arc::new(verifier);
    let identity = Arc::new(SingleCertAndKey::from(identity));
    ServerConfigs::build(|provider| {
        let mut config = ServerConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("rustls supports its default versions")
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(identity.clone());
        // A session resumes without any verification, so it would outlast its certificate and its CA.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    })
}

#[cfg(test)]
mod tests;
