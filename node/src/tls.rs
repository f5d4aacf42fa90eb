//! TLS certificates, loaded from a directory and reloaded periodically. Each handshake uses the
//! latest ones. Callers authorize peers by the DNS names in their certificates.

mod clients;
mod feed;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName};
use standby_interface::tls::{
    ClientVerifier, Guarded, Origin, PemError, PemFile, Roots, ServerVerifier, Trust, certificate,
};
use standby_interface::{SiteSecrets, Slot};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::either::Either;

pub use self::clients::ClientPortTls;
pub use self::feed::{CertifiedSite, SiteCredential};
use crate::limits::{HANDSHAKE_MS, TLS_POLL_MS};

/// The file with the site's secrets, one to a line. Only the operator provides it.
const SITE_SECRETS_FILE: &str = "site.key";
/// Every file of the directory that is read.
const FILES: [&str; 7] = [
    "tls.crt",
    "tls.key",
    "ca.crt",
    "feed.crt",
    "feed.key",
    feed::CA_FILE,
    SITE_SECRETS_FILE,
];

/// An accepted connection, which fails once the peer's certificate is no longer trusted.
pub type Accepted<S> = Guarded<tokio_rustls::server::TlsStream<S>>;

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

impl TlsError {
    /// Whether the peer only closed the connection, as a health check, an MTU probe or a process that
    /// exits does.
    #[must_use]
    pub fn is_disconnect(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        matches!(self, Self::Handshake(error) if matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof))
    }

    /// Logs a failed handshake. A disconnect is routine, and idle connections time out by the hundred,
    /// so both are logged only at debug level.
    pub fn log(&self, message: &str) {
        if self.is_disconnect() || matches!(self, Self::Slow(_)) {
            tracing::debug!(error = %self, "{message}");
        } else {
            tracing::warn!(error = %self, "{message}");
        }
    }
}

#[derive(Debug)]
struct Configs {
    mutual: Server,
    dial: Arc<ClientConfig>,
    /// For other sites on the feed port.
    sites: Option<Server>,
}

/// The configuration of a port that requires a client certificate, and the verifier in it.
#[derive(Debug)]
struct Server {
    config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// The certificates of this node, for all ports but those of clients. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tls {
    dir: PathBuf,
    configs: Arc<RwLock<Arc<Configs>>>,
    /// The connections with a certificate of the cluster's CA.
    cluster_trust: Trust,
    /// The connections with a certificate of the feed CA.
    site_trust: Trust,
    site_secrets: SiteSecrets,
}

impl Tls {
    /// Reads `tls.crt`, `tls.key` and `ca.crt` in `dir`.
    pub fn load(dir: &Path) -> Result<Self, PemError> {
        let tls = Self {
            dir: dir.to_owned(),
            configs: Arc::new(RwLock::new(Arc::new(read(dir)?))),
            cluster_trust: Trust::default(),
            site_trust: Trust::default(),
            site_secrets: SiteSecrets::default(),
        };
        tls.read_site_secrets()?;
        Ok(tls)
    }

    /// Follows changes of the files, keeping the current certificates while they are unusable.
    pub async fn reload_periodically(self) {
        let mut known = None;
        loop {
            tokio::time::sleep(Duration::from_millis(TLS_POLL_MS)).await;
            let contents = Some(FILES.map(|name| std::fs::read(self.dir.join(name)).ok()));
            if contents != known {
                known = contents;
                if let Err(error) = self.reload() {
                    tracing::warn!(%error, "cannot reload the certificates");
                }
            }
        }
    }

    fn reload(&self) -> Result<(), PemError> {
        let configs = Arc::new(read(&self.dir)?);
        *self.configs.write() = Arc::clone(&configs);
        self.cluster_trust.replace(&configs.mutual.verifier);
        if let Some(sites) = &configs.sites {
            self.site_trust.replace(&sites.verifier);
        }
        self.read_site_secrets()
    }

    fn read_site_secrets(&self) -> Result<(), PemError> {
        let path = self.dir.join(SITE_SECRETS_FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) => self.site_secrets.set(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.site_secrets.set(""),
            Err(error) => return Err(PemError::Read("--tls-dir", path, error)),
        }
        Ok(())
    }

    /// The secrets that only this site's nodes know. They follow changes of their file.
    #[must_use]
    pub fn site_secrets(&self) -> SiteSecrets {
        self.site_secrets.clone()
    }

    fn configs(&self) -> Arc<Configs> {
        Arc::clone(&self.configs.read())
    }

    /// Accepts a connection whose peer must present a certificate from the cluster's CA, for one of the
    /// `admitted` names. Also returns all DNS names in that certificate.
    async fn accept_mutual<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        admitted: &[&'static str],
    ) -> Result<(Accepted<S>, Vec<String>), TlsError> {
        let limit = Duration::from_millis(HANDSHAKE_MS);
        let acceptor = TlsAcceptor::from(Arc::clone(&self.configs().mutual.config));
        let stream = match tokio::time::timeout(limit, acceptor.accept(stream)).await {
            Ok(accepted) => accepted.map_err(TlsError::Handshake)?,
            Err(_) => return Err(TlsError::Slow(limit.as_millis())),
        };
        let chain = chain_of(&stream);
        let names = names_of(&chain)?;
        if !names.iter().any(|name| admitted.contains(&name.as_str())) {
            let needs = admitted[0];
            return Err(TlsError::WrongIdentity { needs, names });
        }
        Ok((self.cluster_trust.guard(stream, chain), names))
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

/// An accepted connection, and the names in its certificate unless the port uses plaintext.
type Authenticated<S> = (Either<S, Box<Accepted<S>>>, Option<Vec<String>>);

/// Accepts a peer with one of the `admitted` identities, or any peer without `tls`. Returns `None`
/// if the handshake was evicted, or failed, which is logged as `rejection`.
pub(crate) async fn authenticate<S: AsyncRead + AsyncWrite + Unpin>(
    tls: Option<&Tls>,
    stream: S,
    handshake: Slot,
    admitted: &[&'static str],
    rejection: &str,
) -> Option<Authenticated<S>> {
    let Some(tls) = tls else {
        return Some((Either::Left(stream), None));
    };
    let eviction = handshake.eviction();
    let accepting = tls.accept_mutual(stream, admitted);
    let accepted = eviction.run_until_cancelled(accepting).await?;
    let (stream, names) = accepted.inspect_err(|error| error.log(rejection)).ok()?;
    Some((Either::Right(Box::new(stream)), Some(names)))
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

fn server(identity: CertifiedKey, ca: &PemFile, alpn: &[&[u8]]) -> Result<Server, PemError> {
    let verifier = Arc::new(ClientVerifier::new(Roots::of(ca, Origin::Cluster)?));
    let mut config = standby_interface::tls::server_builder()
        .with_client_cert_verifier(verifier.clone())
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    Ok(Server {
        config: Arc::new(config),
        verifier,
    })
}

fn client_config(identity: CertifiedKey, ca: &PemFile) -> Result<ClientConfig, PemError> {
    let verifier = ServerVerifier::new(Roots::of(ca, Origin::Cluster)?);
    Ok(standby_interface::tls::client_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
}

fn read(path: &Path) -> Result<Configs, PemError> {
    let dir = Directory {
        flag: "--tls-dir",
        path,
    };
    let identity = dir.identity("tls.crt", "tls.key")?;
    let ca = dir.file("ca.crt")?;
    Ok(Configs {
        mutual: server(identity.clone(), &ca, &[standby_control::session::PROTOCOL])?,
        dial: Arc::new(client_config(identity, &ca)?),
        sites: feed::read_site_config(dir),
    })
}

fn chain_of<S>(stream: &tokio_rustls::server::TlsStream<S>) -> Vec<CertificateDer<'static>> {
    let (_, session) = stream.get_ref();
    session.peer_certificates().unwrap_or_default().to_vec()
}

/// The DNS names in the peer's certificate.
fn names_of(chain: &[CertificateDer<'_>]) -> Result<Vec<String>, TlsError> {
    let leaf = chain.first();
    let leaf = leaf.ok_or_else(|| TlsError::Peer("none was presented".into()))?;
    certificate::dns_names(leaf).map_err(|error| TlsError::Peer(error.to_string()))
}
