//! The operator's TLS client identity for the nodes of one cluster.

use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::Secret;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use standby_control::session::PROTOCOL;
use standby_operator_core::resources::secret::{KEY_CA, KEY_CERTIFICATE, KEY_PRIVATE};

/// The operator's certificate and key, and the CA that issued the nodes' certificates.
#[derive(Clone)]
pub struct OperatorTls {
    certificate: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
    /// Built on first use and shared by all of the cluster's streams.
    config: OnceLock<Arc<ClientConfig>>,
}

/// An unusable TLS identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The data is not valid PEM.
    #[error("the operator's certificate, key or CA is not valid PEM: {0}")]
    Pem(#[from] rustls_pki_types::pem::Error),
    /// rustls rejected the certificate, key or CA.
    #[error("the operator's certificate, key or CA cannot be used: {0}")]
    Tls(#[from] rustls::Error),
}

impl PartialEq for OperatorTls {
    fn eq(&self, other: &Self) -> bool {
        (&self.certificate, &self.key, &self.ca) == (&other.certificate, &other.key, &other.ca)
    }
}

impl Eq for OperatorTls {}

impl std::fmt::Debug for OperatorTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OperatorTls").finish_non_exhaustive()
    }
}

impl OperatorTls {
    /// Creates an identity from PEM data.
    #[must_use]
    pub fn new(certificate: Vec<u8>, key: Vec<u8>, ca: Vec<u8>) -> Self {
        Self {
            certificate,
            key,
            ca,
            config: OnceLock::new(),
        }
    }

    /// Reads the identity from a Secret. Returns `None` if a key is missing.
    #[must_use]
    pub fn from_secret(secret: &Secret) -> Option<Self> {
        let data = secret.data.as_ref()?;
        let part = |key: &str| data.get(key).map(|bytes| bytes.0.clone());
        Some(Self::new(
            part(KEY_CERTIFICATE)?,
            part(KEY_PRIVATE)?,
            part(KEY_CA)?,
        ))
    }

    /// The client configuration for connecting to any node of the cluster.
    pub fn config(&self) -> Result<Arc<ClientConfig>, IdentityError> {
        if let Some(config) = self.config.get() {
            return Ok(config.clone());
        }
        let built = Arc::new(self.make_config()?);
        Ok(self.config.get_or_init(|| built).clone())
    }

    fn make_config(&self) -> Result<ClientConfig, IdentityError> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(&self.ca) {
            roots.add(authority?)?;
        }
        let chain = CertificateDer::pem_slice_iter(&self.certificate);
        let chain = chain.collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&self.key)?;
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        // A connection lasts as long as its node, so session tickets would only waste memory.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// The operator's cryptography.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // A post-quantum handshake exceeds one packet, and would hang on a path that drops large ones.
    provider.kx_groups = vec![rustls::crypto::aws_lc_rs::kx_group::X25519];
    Arc::new(provider)
}
