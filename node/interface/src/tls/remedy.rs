//! Logs failed handshakes, and explains the refusal of a certificate where the TLS error does not.

use std::io;
use std::net::SocketAddr;

use rustls::{CertificateError, Error};

use super::path::Refusal;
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
    use CertificateError::{BadSignature, Expired, ExpiredContext, Other};
    Some(match error {
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => {
            "the client's certificate has expired; it must reload the Secret"
        }
        Error::InvalidCertificate(BadSignature) => {
            "the client's CA only has the name of a trusted one, or an RSA key in its chain has \
             fewer than 2048 bits; issue the client's certificate again"
        }
        Error::InvalidCertificate(Other(other)) if other.0.is::<Refusal>() => {
            "the named certificate has expired, or does not allow this chain; trust a renewed \
             certificate of that CA, or issue the client's certificate again from a CA for clients"
        }
        Error::InvalidCertificate(Other(other)) => match other.0.downcast_ref()? {
            webpki::Error::UnsupportedSignatureAlgorithmContext(_)
            | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                "issue the client's certificate again with SHA-256, SHA-384 or SHA-512, from a CA \
                 with an RSA, P-256, P-384, P-521 or Ed25519 key"
            }
            webpki::Error::UnsupportedCertVersion => {
                "a version 1 certificate must be signed directly by a trusted CA without name \
                 constraints; issue it again with an extension, such as extendedKeyUsage=clientAuth"
            }
            _ => return None,
        },
        _ => return None,
    })
}
