//! TLS certificates, loaded from a directory and reloaded periodically. Each handshake uses the
//! latest ones. Callers authorize peers by the DNS names in their certificates.

mod clients;
mod feed;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName};
pub use standby_interface::tls::NODE_IDENTITY;
use standby_interface::tls::{PemError, PemFile, certificate};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use self::clients::ClientPortTls;
pub use self::feed::{CertifiedSite, SiteCredential};
use crate::limits::TLS_RELOAD_MS;

/// A TLS handshake error.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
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
    pub fn load(dir: &Path) -> Result<Self, PemError> {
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

/// A directory of PEM files, and the flag that names it.
#[derive(Clone, Copy)]
struct Directory<'a> {
    flag: &'static str,
    path: &'a Path,
}

impl Directory<'_> {
    fn file(self, name: &str) -> Result<PemFile, PemError> {
        PemFile::read(self.flag, self.path.join(name))
    }

    fn identity(self, chain: &str, key: &str) -> Result<CertifiedKey, PemError> {
        self.file(chain)?.with_key(&self.file(key)?)
    }
}

fn server_config(identity: CertifiedKey, ca: &PemFile) -> Result<ServerConfig, PemError> {
    Ok(ServerConfig::builder()
        .with_client_cert_verifier(ca.chain_verifier()?)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
}

fn client_config(identity: CertifiedKey, ca: &PemFile) -> Result<ClientConfig, PemError> {
    Ok(ClientConfig::builder()
        .with_root_certificates(ca.roots()?)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
}

fn read(path: &Path) -> Result<Configs, PemError> {
    let dir = Directory {
        flag: "--tls-dir",
        path,
    };
    let (identity, ca) = (dir.identity("tls.crt", "tls.key")?, dir.file("ca.crt")?);
    let mut mutual = server_config(identity.clone(), &ca)?;
    mutual.alpn_protocols = vec![standby_control::session::PROTOCOL.to_vec()];
    Ok(Configs {
        mutual: Arc::new(mutual),
        dial: Arc::new(client_config(identity, &ca)?),
        sites: feed::read_site_config(dir),
    })
}

/// The DNS names in the peer's certificate.
pub fn names_of(chain: Option<&[CertificateDer<'_>]>) -> Result<Vec<String>, TlsError> {
    let leaf = chain.and_then(<[_]>::first);
    let leaf = leaf.ok_or_else(|| TlsError::Peer("none was presented".into()))?;
    certificate::dns_names(leaf).map_err(|error| TlsError::Peer(error.to_string()))
}
