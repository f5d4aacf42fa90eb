//! Logs failed handshakes, and explains the refusal of a certificate where the TLS error does not.

use std::io;
use std::net::SocketAddr;

use rustls::{CertificateError, Error};

use super::roots::ExpiredCa;
use crate::{Limit, rate_limited};

/// Logs why a client's handshake failed, at a limited rate. A probe that only connects and
/// disconnects causes no warning.
pub fn log_failed_handshake(client: Option<SocketAddr>, error: &io::Error) {
    let peer = client.map(tracing::field::display);
    if let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
        let remedy = handshake_remedy(cause);
        rate_limited!(
            per(client.as_ref().map(SocketAddr::ip), remedy),
            tracing::warn!(peer, %error, remedy, "rejected connection on client endpoint")
        );
    } else if error.kind() == io::ErrorKind::TimedOut {
        Limit::Handshake.record(client);
    } else {
        tracing::debug!(peer, %error, "a client's TLS handshake failed");
    }
}

/// The likely cause of a client's failed handshake, and its remedy, if the error hides them.
#[must_use]
pub fn handshake_remedy(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => "the client's certificate has expired; it must reload the Secret",
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "issue the client's certificate again with SHA-256, SHA-384 or SHA-512, from a CA with \
             an RSA, P-256, P-384, P-521 or Ed25519 key"
        }
        Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.downcast_ref() == Some(&webpki::Error::UnsupportedCertVersion) =>
        {
            "a version 1 certificate must be signed directly by a trusted CA without name \
             constraints; issue it again with an extension, such as extendedKeyUsage=clientAuth"
        }
        Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<ExpiredCa>() => {
            "the trusted CA that issued the client's certificate has expired; trust a renewed \
             certificate of that CA, or issue the client's certificate again from a valid CA"
        }
        _ => return None,
    })
}
