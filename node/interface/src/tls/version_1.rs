//! Client certificates of X.509 version 1, which `openssl x509 -req` issues before OpenSSL 3.2.
//! webpki does not parse them, but checks their signatures. They have no extensions to enforce.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::sign::SigningKey;
use rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::certificate::{may_issue, parse};

pub(super) struct Version1<'a>(X509Certificate<'a>);

impl<'a> Version1<'a> {
    /// Returns `None` for any other certificate.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let is_plain = |certificate: &X509Certificate| {
            certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
        };
        parse(der).ok().filter(is_plain).map(Self)
    }

    /// Whether `issuer` is a CA without name constraints, and has signed this certificate.
    pub(super) fn is_issued_by(
        &self,
        issuer: &X509Certificate<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let name = issuer.subject().as_raw();
        let signed = &self.0.tbs_certificate;
        let signature = &self.0.signature_value.data;
        self.0.issuer().as_raw() == name
            && may_issue(issuer)
            && matches!(issuer.name_constraints(), Ok(None))
            && has_signed(issuer, algorithms.all, signed.as_ref(), signature)
    }

    /// Checks that `key` belongs to this certificate.
    pub(super) fn check_key(&self, key: &dyn SigningKey) -> Result<(), Error> {
        let matches = key.public_key().as_deref() == Some(self.0.public_key().raw);
        matches
            .then_some(())
            .ok_or(InconsistentKeys::KeyMismatch.into())
    }

    pub(super) fn verify_tls12(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let is_valid = algorithms.mapping.iter().any(|(scheme, candidates)| {
            *scheme == signed.scheme && has_signed(&self.0, candidates, message, signed.signature())
        });
        let valid = is_valid.then(HandshakeSignatureValid::assertion);
        valid.ok_or(CertificateError::BadSignature.into())
    }

    pub(super) fn verify_tls13(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = self.0.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }
}

fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        let mut algorithms = algorithms.iter();
        algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}
