//! TLS on the feed port. Other sites have certificates of a separate CA, which no other port trusts.

use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::server::Acceptor;
use rustls_pki_types::CertificateDer;
use standby_core::identity;
use standby_interface::tls::{PemError, certificate};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;

use super::{
    Accepted, Directory, Server, Tls, TlsError, chain_of, client_config, names_of, server,
};

pub(super) const CA_FILE: &str = "feed-ca.crt";

/// A site that presented a valid certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedSite {
    /// The site's name.
    pub name: String,
    /// When its certificate expires, in seconds since 1970.
    pub expires_unix: i64,
}

/// The credential with which this site subscribes to another.
#[derive(Debug)]
pub struct SiteCredential {
    /// The configuration for dialing [`identity::FEED`].
    pub config: Arc<ClientConfig>,
    /// When the certificate expires, in seconds since 1970.
    pub expires_unix: i64,
}

impl SiteCredential {
    /// Reads `tls.crt`, `tls.key` and `ca.crt` in `path`.
    pub fn load(path: &Path) -> Result<Self, PemError> {
        let dir = Directory {
            flag: "--site-dir",
            path,
        };
        let identity = dir.identity("tls.crt", "tls.key")?;
        let expires_unix = expiry(&identity.cert);
        let config = client_config(identity, &dir.file("ca.crt")?)?;
        Ok(Self {
            config: Arc::new(config),
            expires_unix,
        })
    }
}

/// The configuration for other sites; `None` if `dir` has none. An unusable one is only logged,
/// because it must not keep the node from serving its own cluster.
pub(super) fn read_site_config(dir: Directory<'_>) -> Option<Server> {
    let read = || {
        server(
            dir.identity("feed.crt", "feed.key")?,
            &dir.file(CA_FILE)?,
            &[],
        )
    };
    let config = dir.path.join(CA_FILE).exists().then(read)?;
    let config = config.inspect_err(|error| tracing::warn!(%error, "no other site can subscribe"));
    config.ok()
}

impl Tls {
    /// Accepts a connection on the feed port, from a node of this cluster or from the returned site.
    /// The caller applies the timeout.
    pub async fn accept_feed<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<(Accepted<S>, Option<CertifiedSite>), TlsError> {
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        let hello = hello.map_err(TlsError::Handshake)?;
        let configs = self.configs();
        let from_site = hello.client_hello().server_name() == Some(identity::FEED);
        let for_sites = configs.sites.as_ref().filter(|_| from_site);
        let accepted = hello.into_stream(Arc::clone(&for_sites.unwrap_or(&configs.mutual).config));
        let stream = accepted.await.map_err(TlsError::Handshake)?;
        let chain = chain_of(&stream);
        let names = names_of(&chain)?;
        if for_sites.is_none() {
            if names.iter().any(|name| name == identity::NODE) {
                return Ok((self.cluster_trust.guard(stream, chain), None));
            }
            let needs = identity::NODE;
            return Err(TlsError::WrongIdentity { needs, names });
        }
        let mut sites = names.iter();
        let Some(name) = sites.find_map(|name| name.strip_suffix(identity::SITE_SUFFIX)) else {
            let needs = "SITE.feed.standby.dev";
            return Err(TlsError::WrongIdentity { needs, names });
        };
        let site = CertifiedSite {
            name: name.to_owned(),
            expires_unix: expiry(&chain),
        };
        Ok((self.site_trust.guard(stream, chain), Some(site)))
    }
}

/// When the first certificate of `chain` expires; zero if that cannot be read.
fn expiry(chain: &[CertificateDer<'_>]) -> i64 {
    let expiry = chain
        .first()
        .and_then(|leaf| certificate::expires_unix(leaf));
    expiry.unwrap_or(0)
}
