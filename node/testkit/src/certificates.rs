//! Test certificates for a loopback cluster, like those that the operator issues: one CA, one
//! certificate per node, one for the operator, and a separate CA for other sites. The keys are deleted
//! with the cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};
use rustls::client::WantsClientCert;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use standby_control::session::PROTOCOL;
use standby_core::identity;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::ca::{Ca, Pair};

/// Whether a certificate is valid today.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// It is valid.
    Current,
    /// It expired long ago.
    Expired,
}

/// A CA and the certificates that it issued.
pub struct Certificates {
    dir: tempfile::TempDir,
    ca: Ca,
    feed_ca: Ca,
    operator_identity: Pair,
    client_identity: Pair,
}

impl Certificates {
    /// Generates a CA.
    pub fn make() -> anyhow::Result<Self> {
        let ca = Ca::new("standby loopback");
        let feed_ca = Ca::new("standby loopback feed");
        let operator_identity = issue(&ca, &[identity::OPERATOR])?;
        let client_identity = issue(&ca, &["client.standby.dev"])?;
        Ok(Self {
            client_identity,
            dir: tempfile::tempdir()?,
            ca,
            feed_ca,
            operator_identity,
        })
    }

    /// A directory for a node's `--tls-dir`.
    pub fn for_node(&self, name: &str) -> anyhow::Result<PathBuf> {
        let dir = self.dir.path().join(name);
        write(&self.ca, issue(&self.ca, &[identity::NODE, name])?, &dir)?;
        let (certificate, key) = issue(&self.feed_ca, &[identity::FEED])?;
        fs::write(dir.join("feed.crt"), certificate)?;
        fs::write(dir.join("feed.key"), key)?;
        fs::write(dir.join("feed-ca.crt"), &self.feed_ca.own.0)?;
        fs::write(dir.join("site.key"), "loopback-site-secret")?;
        Ok(dir)
    }

    /// A certificate of the cluster's CA that is valid only for a server.
    fn server_only(&self, name: &str) -> anyhow::Result<Pair> {
        let mut params = CertificateParams::new([name.to_owned()])?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.ca.sign(&params)
    }

    /// Writes `tls.crt`, `tls.key` and `ca.crt` to `dir`, for a server such as an archiver.
    pub fn for_server(&self, name: &str, dir: &Path) -> anyhow::Result<()> {
        write(&self.ca, self.server_only(name)?, dir)
    }

    /// Like [`Self::for_server`], for a process that is also a client, such as a mirror.
    pub fn for_peer(&self, name: &str, dir: &Path) -> anyhow::Result<()> {
        write(&self.ca, issue(&self.ca, &[name])?, dir)
    }

    /// The TLS configuration with which the holder of a certificate for `name` connects.
    pub fn peer(&self, name: &str) -> anyhow::Result<Arc<ClientConfig>> {
        Ok(Arc::new(self.presenting(&issue(&self.ca, &[name])?)?))
    }

    /// The TLS configuration of an archiver, if it dialed the nodes with its control port's
    /// certificate.
    pub fn archiver_as_client(&self) -> anyhow::Result<Arc<ClientConfig>> {
        Ok(Arc::new(self.presenting(&self.server_only("archiver")?)?))
    }

    /// The certificate of the CA for other sites.
    #[must_use]
    pub fn feed_ca(&self) -> &str {
        &self.feed_ca.own.0
    }

    /// Writes the credential of the site `name` to `dir`, for a node's `--site-dir`.
    pub fn for_site(&self, name: &str, dir: &Path, validity: Validity) -> anyhow::Result<()> {
        let mut params = CertificateParams::new([format!("{name}{}", identity::SITE_SUFFIX)])?;
        if validity == Validity::Expired {
            params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        }
        write(&self.feed_ca, self.feed_ca.sign(&params)?, dir)
    }

    /// The TLS configuration of the site `name`, if it dialed the nodes as their clients do.
    pub fn site_as_client(&self, name: &str) -> anyhow::Result<Arc<ClientConfig>> {
        let name = format!("{name}{}", identity::SITE_SUFFIX);
        let identity = issue(&self.feed_ca, &[&name])?;
        Ok(Arc::new(self.presenting(&identity)?))
    }

    fn presenting(&self, (certificate, key): &Pair) -> anyhow::Result<ClientConfig> {
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
        Ok(self.trusting()?.with_client_auth_cert(chain, key)?)
    }

    /// The TLS configuration with which the stub operator connects to any node.
    pub fn operator(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let mut config = self.presenting(&self.operator_identity)?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Arc::new(config))
    }

    /// The TLS configuration of a client that has no certificate.
    pub fn anonymous(&self) -> anyhow::Result<Arc<ClientConfig>> {
        Ok(Arc::new(self.trusting()?.with_no_client_auth()))
    }

    fn trusting(&self) -> anyhow::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.ca.own.0.as_bytes())?)?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()?;
        Ok(builder.with_root_certificates(roots))
    }

    /// Client TLS settings for the node `name`, without a client certificate.
    pub fn client_config(&self, name: &str) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.ca.own.0))
            .domain_name(name)
    }

    fn for_user(&self, common_name: Option<&str>) -> anyhow::Result<Pair> {
        // A name that begins with `user-` gets the certificate of a declared user.
        let declared = common_name.filter(|name| name.starts_with("user-"));
        let host = declared.map(|name| format!("{name}.user.standby.dev"));
        let mut params = CertificateParams::new([host.unwrap_or("client.test".to_owned())])?;
        // `runzeo` verifies strictly, and so requires this extension.
        params.use_authority_key_identifier_extension = true;
        params.distinguished_name = DistinguishedName::new();
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, "users");
        if let Some(name) = common_name {
            subject.push(DnType::CommonName, name);
        }
        self.ca.sign(&params)
    }

    /// The TLS configuration of a client whose certificate has the common name `user`.
    pub fn user(&self, user: &str) -> anyhow::Result<Arc<ClientConfig>> {
        Ok(Arc::new(self.presenting(&self.for_user(Some(user))?)?))
    }

    /// Client TLS settings for the node `name`, with a certificate whose common name is `user`.
    pub fn user_client_config(
        &self,
        name: &str,
        user: Option<&str>,
    ) -> anyhow::Result<ClientTlsConfig> {
        let (certificate, key) = self.for_user(user)?;
        let identity = Identity::from_pem(certificate, key);
        Ok(self.client_config(name).identity(identity))
    }

    /// Client TLS settings for the node `name`, with a client certificate.
    pub fn mutual_client_config(&self, name: &str) -> ClientTlsConfig {
        let (certificate, key) = &self.client_identity;
        self.client_config(name)
            .identity(Identity::from_pem(certificate, key))
    }
}

fn issue(ca: &Ca, names: &[&str]) -> anyhow::Result<Pair> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names)?;
    // Python 3.13 and later require it, and the operator's certificates have it.
    params.use_authority_key_identifier_extension = true;
    ca.sign(&params)
}

fn write(ca: &Ca, (certificate, key): Pair, dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir)?;
    fs::write(dir.join("tls.crt"), certificate)?;
    fs::write(dir.join("tls.key"), key)?;
    Ok(fs::write(dir.join("ca.crt"), &ca.own.0)?)
}
