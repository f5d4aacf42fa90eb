//! Connects to a source, and names the cause when that fails.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustls::{AlertDescription as Alert, CertificateError};
use rustls_pki_types::ServerName;
use standby_core::feed::limits::DIAL_TIMEOUT;
use standby_core::feed::{Failure, FailureKind, Source, SourceKind};
use standby_core::identity;
use standby_interface::tls::PemError;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::FeedContext;
use super::wire::Build;
use crate::peers::network::{Dial as _, Tcp};
use crate::tls::SiteCredential;

/// A connection to a source.
pub(super) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

impl<O: Send + 'static> FeedContext<O> {
    pub(super) fn build(&self) -> Build {
        Build {
            interface: self.interface.to_owned(),
            capabilities: self.node.shared.setup.capabilities.clone(),
            reads_stamps: false,
        }
    }

    /// Opens a connection. The caller applies the timeout.
    pub(super) async fn connect(&self, source: &Source) -> Result<Stream, Failure> {
        let Some(tls) = &self.node.tls else {
            return dial(source).await.map(Either::Left);
        };
        if source.kind == SourceKind::Remote {
            return connect_as_site(source, self.site_credential().await?).await;
        }
        let limit = Duration::from_micros(DIAL_TIMEOUT.0);
        let connected = tls.connect(dial(source).await?, &source.name, limit).await;
        let stream = connected.map_err(|error| Failure::unreachable(error.to_string()))?;
        Ok(Either::Right(Box::new(stream)))
    }

    /// Reads the credential again, so that a replaced Secret takes effect at the next attempt.
    pub(super) async fn site_credential(&self) -> Result<SiteCredential, Failure> {
        let Some(dir) = self.site_dir.clone() else {
            let detail = "the node was started without --site-dir";
            return Err(Failure::new(FailureKind::NoCredential, detail));
        };
        let loaded = tokio::task::spawn_blocking(move || SiteCredential::load(&dir)).await;
        let loaded = loaded.map_err(|error| Failure::unreachable(error.to_string()))?;
        let expires = loaded
            .as_ref()
            .map_or(0, |credential| credential.expires_unix);
        let published = &self.feed().credential_expires_unix;
        published.store(expires, Ordering::Relaxed);
        loaded.map_err(|error| credential_failure(&error))
    }
}

pub(super) async fn dial(source: &Source) -> Result<TcpStream, Failure> {
    let dialed = Tcp.dial(&source.address).await;
    dialed.map_err(|error| Failure::unreachable(error.to_string()))
}

pub(super) async fn connect_as_site(
    source: &Source,
    credential: SiteCredential,
) -> Result<Stream, Failure> {
    let name = ServerName::try_from(identity::FEED).expect("a valid DNS name");
    let connector = TlsConnector::from(credential.config);
    let connected = connector.connect(name, dial(source).await?).await;
    let stream = connected.map_err(|error| classify(source, &error))?;
    Ok(Either::Right(Box::new(stream)))
}

pub(super) fn credential_failure(error: &PemError) -> Failure {
    let kind = match error {
        PemError::Read(..) => FailureKind::NoCredential,
        PemError::Content(..) => FailureKind::CertificateRejected,
    };
    Failure::new(kind, error.to_string())
}

/// The failure that an I/O error on a connection to `source` stands for. With TLS 1.3, a rejected
/// client certificate shows only at the first read. Within a cluster, a wrong certificate means that
/// another pod has taken over the address.
pub(super) fn classify(source: &Source, error: &io::Error) -> Failure {
    use rustls::Error::{AlertReceived, InvalidCertificate};
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
    let (kind, what) = match tls.filter(|_| source.kind == SourceKind::Remote) {
        Some(AlertReceived(Alert::CertificateExpired)) => (
            FailureKind::CertificateExpired,
            "this site's certificate has expired, or is not valid yet",
        ),
        Some(InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => (
            FailureKind::CertificateExpired,
            "its certificate has expired",
        ),
        Some(InvalidCertificate(_)) => (
            FailureKind::CertificateRejected,
            "its certificate does not match ca.crt of this site's credential",
        ),
        Some(AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::DecryptError
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate,
        )) => (
            FailureKind::CertificateRejected,
            "it rejected this site's certificate",
        ),
        _ => return Failure::unreachable(error.to_string()),
    };
    Failure::new(kind, format!("{what} ({error})"))
}
