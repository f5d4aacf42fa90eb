//! Explains the refusal of certificates that Go and OpenSSL accept, but ring and webpki do not.

use rustls::{AlertDescription, CertificateError, Error};

/// The usable private keys.
pub(super) const KEY_TYPES: &str = "the key must be RSA with 2048 to 4096 bits, P-256, P-384 or \
    Ed25519, and not P-521; issue the certificate again with such a key";

/// The likely cause of a client's failed handshake, and its remedy, if the error hides them.
#[must_use]
pub fn handshake_remedy(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "signatures with SHA-1, with ECDSA and SHA-512, or with a P-521 key are not supported; \
             issue the client's certificate again with SHA-256 or SHA-384, and without P-521"
        }
        // A client whose key fits no offered signature scheme gives up, or sends no certificate.
        Error::NoCertificatesPresented
        | Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "the client needs a certificate of a trusted CA with an RSA, P-256, P-384 or Ed25519 \
             key; P-521 is not supported"
        }
        Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.downcast_ref() == Some(&webpki::Error::UnsupportedCertVersion) =>
        {
            "a version 1 certificate must be signed directly by a trusted CA without name \
             constraints; issue it again with an extension, such as extendedKeyUsage=clientAuth"
        }
        _ => return None,
    })
}
