//! TLS certificates, loaded from a directory and reloaded periodically. Each handshake uses the
//! latest ones. Callers authorize peers by the DNS names in their certificates.

mod clients;
mod feed;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use self::clients::ClientPortTls;
pub use self::feed::{CertifiedSite, SiteCredential};
use crate::limits::TLS_RELOAD_MS;

/// The DNS name that marks a node's certificate.
pub const NODE_IDENTITY: &str = "node.standby.dev";

/// A TLS setup or handshake error.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("--tls-dir: cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file has invalid content.
    #[error("--tls-dir: {} contains no usable {needs}: {what}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The expected content.
        needs: &'static str,
        /// What is wrong.
        what: String,
    },
    /// The certificate or key was rejected.
    #[error("--tls-dir: certificate and key cannot be used: {0}")]
    Unusable(#[from] rustls::Error),
    /// The CA cannot be used to verify clients.
    #[error("--tls-dir: ca.crt cannot be used: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    /// The handshake failed.
    #[error("TLS handshake: {0}")]
    Handshake(io::Error),
    /// The handshake timed out.
    #[error("TLS handshake timed out after {0} ms")]
    Slow(u128),
    /// The peer's certificate lacks the required DNS name.
    #[error("the certificate is for {names:?}, but must include {needs:?}")]
    WrongIdentity {
        /// The required name.
        needs: &'static str,
        /// The names in the certificate.
        names: Vec<String>,
    },
    /// The peer's certificate cannot be read.
    #[error("the peer's certificate cannot be read: {0}")]
    Peer(String),
}

#[derive(Debug)]
struct Configs {
    mutual: Arc<ServerConfig>,
    dial: Arc<ClientConfig>,
    /// For other sites on the feed port.
    sites: Option<Arc<ServerConfig>>,
}

/// The certificates of this node, for all ports but those of clients. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tls {
    dir: PathBuf,
    configs: Arc<RwLock<Arc<Configs>>>,
}

impl Tls {
    /// Reads `tls.crt`, `tls.key` and `ca.crt` in `dir`.
    pub fn load(dir: &Path) -> Result<Self, TlsError> {
        let configs = Arc::new(RwLock::new(Arc::new(read(dir)?)));
        Ok(Self {
            dir: dir.to_owned(),
            configs,
        })
    }

    /// Reloads the files periodically, keeping the current certificates if that fails.
    pub async fn reload_periodically(self) {
        loop {
            tokio::time::sleep(Duration::from_millis(TLS_RELOAD_MS)).await;
            match read(&self.dir) {
                Ok(configs) => *self.configs.write() = Arc::new(configs),
                Err(error) => tracing::warn!(%error, "cannot reload the certificates"),
            }
        }
    }

    fn configs(&self) -> Arc<Configs> {
        Arc::clone(&self.configs.read())
    }

    /// Accepts a connection whose peer must present a certificate from the cluster's CA.
    pub async fn accept_mutual<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        limit: Duration,
    ) -> Result<tokio_rustls::server::TlsStream<S>, TlsError> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.configs().mutual));
        match tokio::time::timeout(limit, acceptor.accept(stream)).await {
            Ok(accepted) => accepted.map_err(TlsError::Handshake),
            Err(_) => Err(TlsError::Slow(limit.as_millis())),
        }
    }

    /// Connects to the node `name`, which must present a certificate for that name.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        name: &str,
        limit: Duration,
    ) -> Result<tokio_rustls::client::TlsStream<S>, TlsError> {
        let name = ServerName::try_from(name.to_owned())
            .map_err(|error| TlsError::Peer(format!("{name:?} is not a DNS name: {error}")))?;
        let connector = TlsConnector::from(Arc::clone(&self.configs().dial));
        match tokio::time::timeout(limit, connector.connect(name, stream)).await {
            Ok(connected) => connected.map_err(TlsError::Handshake),
            Err(_) => Err(TlsError::Slow(limit.as_millis())),
        }
    }
}

fn read_file(dir: &Path, name: &str) -> Result<(PathBuf, Vec<u8>), TlsError> {
    let path = dir.join(name);
    match std::fs::read(&path) {
        Ok(bytes) => Ok((path, bytes)),
        Err(source) => Err(TlsError::Read { path, source }),
    }
}

fn certificates(dir: &Path, name: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let (path, bytes) = read_file(dir, name)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    match read {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) => Err(TlsError::Content {
            path,
            needs: "certificate",
            what: "no PEM certificate found".into(),
        }),
        Err(error) => Err(TlsError::Content {
            path,
            needs: "certificate",
            what: error.to_string(),
        }),
    }
}

fn private_key(dir: &Path, name: &str) -> Result<PrivateKeyDer<'static>, TlsError> {
    let (path, bytes) = read_file(dir, name)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| TlsError::Content {
        path,
        needs: "key",
        what: error.to_string(),
    })
}

fn roots(dir: &Path, name: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(dir, name)? {
        roots.add(certificate)?;
    }
    Ok(Arc::new(roots))
}

fn read(dir: &Path) -> Result<Configs, TlsError> {
    let chain = certificates(dir, "tls.crt")?;
    let key = private_key(dir, "tls.key")?;
    let roots = roots(dir, "ca.crt")?;
    let verifier = WebPkiClientVerifier::builder(Arc::clone(&roots)).build()?;
    let mut control = ServerConfig::builder()
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())?;
    control.alpn_protocols = vec![standby_control::session::PROTOCOL.to_vec()];
    let dial = ClientConfig::builder()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    Ok(Configs {
        mutual: Arc::new(control),
        dial: Arc::new(dial),
        sites: feed::read_site_config(dir),
    })
}

/// The DNS names in the peer's certificate.
pub fn names_of(chain: Option<&[CertificateDer<'_>]>) -> Result<Vec<String>, TlsError> {
    use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
    let leaf = chain.and_then(<[_]>::first);
    let leaf = leaf.ok_or_else(|| TlsError::Peer("none was presented".into()))?;
    let (_, certificate) =
        X509Certificate::from_der(leaf).map_err(|error| TlsError::Peer(error.to_string()))?;
    let names = certificate
        .subject_alternative_name()
        .map_err(|error| TlsError::Peer(error.to_string()))?;
    let names = names
        .map(|extension| extension.value.general_names.as_slice())
        .unwrap_or_default();
    Ok(names
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        })
        .collect())
}
