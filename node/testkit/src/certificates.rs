//! Test certificates for a loopback cluster, like those that the operator issues: one CA, one
//! certificate per node, and one for the operator. The keys are deleted with the cluster.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::client::WantsClientCert;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use standby_control::OPERATOR_IDENTITY;
use standby_control::session::PROTOCOL;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// The DNS name that marks a node's certificate.
const NODE_IDENTITY: &str = "node.standby.dev";

/// A CA and the certificates that it issued.
pub struct Certificates {
    dir: tempfile::TempDir,
    ca: String,
    issuer: Issuer<'static, KeyPair>,
    /// The certificate and key used by the stub operator and by clients.
    operator_identity: (String, String),
}

impl Certificates {
    /// Generates a CA.
    pub fn make() -> anyhow::Result<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let name = "standby loopback";
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate()?;
        let ca = params.self_signed(&key)?.pem();
        let issuer = Issuer::new(params, key);
        let operator_identity = issue(&issuer, &[OPERATOR_IDENTITY])?;
        Ok(Self {
            dir: tempfile::tempdir()?,
            ca,
            issuer,
            operator_identity,
        })
    }

    /// A directory for a node's `--tls-dir`.
    pub fn for_node(&self, name: &str) -> anyhow::Result<PathBuf> {
        let dir = self.dir.path().join(name);
        fs::create_dir(&dir)?;
        let (certificate, key) = issue(&self.issuer, &[NODE_IDENTITY, name])?;
        fs::write(dir.join("tls.crt"), certificate)?;
        fs::write(dir.join("tls.key"), key)?;
        fs::write(dir.join("ca.crt"), &self.ca)?;
        Ok(dir)
    }

    /// The TLS configuration with which the stub operator connects to any node.
    pub fn operator(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let (certificate, key) = &self.operator_identity;
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
        let mut config = self.trusting()?.with_client_auth_cert(chain, key)?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Arc::new(config))
    }

    /// The TLS configuration of a client that has no certificate.
    pub fn anonymous(&self) -> anyhow::Result<Arc<ClientConfig>> {
        Ok(Arc::new(self.trusting()?.with_no_client_auth()))
    }

    fn trusting(&self) -> anyhow::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.ca.as_bytes())?)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        Ok(ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots))
    }

    /// Client TLS settings for the node `name`, without a client certificate.
    pub fn client_config(&self, name: &str) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.ca))
            .domain_name(name)
    }

    /// Client TLS settings for the node `name`, with a client certificate.
    pub fn mutual_client_config(&self, name: &str) -> ClientTlsConfig {
        let (certificate, key) = &self.operator_identity;
        self.client_config(name)
            .identity(Identity::from_pem(certificate, key))
    }
}

fn issue(issuer: &Issuer<'static, KeyPair>, names: &[&str]) -> anyhow::Result<(String, String)> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let params = CertificateParams::new(names)?;
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, issuer)?;
    Ok((certificate.pem(), key.serialize_pem()))
}
