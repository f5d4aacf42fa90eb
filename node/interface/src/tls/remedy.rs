//! Explains the refusal of certificates where the TLS error does not.

use rustls::{CertificateError, Error};

use super::roots::ExpiredCa;

/// The usable private keys.
pub(super) const KEY_TYPES: &str =
    "the key must be RSA with 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519";

/// The likely cause of a client's failed handshake, and its remedy, if the error hides them.
#[must_use]
pub fn handshake_remedy(error: &Error) -> Option<&'static str> {
    Some(match error {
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
