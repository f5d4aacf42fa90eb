//! Checks signatures with only the key of a certificate, because webpki does not parse all of them.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::X509Certificate;

use super::certificate::parse;
use super::provider::ALGORITHMS;

/// Whether `issuer` has no name constraints, and has signed `leaf`.
pub(super) fn has_issued(issuer: &[u8], leaf: &X509Certificate<'_>) -> bool {
    let (signed, signature) = (leaf.tbs_certificate.as_ref(), &leaf.signature_value.data);
    parse(issuer).is_ok_and(|issuer| {
        leaf.issuer().as_raw() == issuer.subject().as_raw()
            && matches!(issuer.name_constraints(), Ok(None))
            && has_signed(&issuer, ALGORITHMS.all, signed, signature)
    })
}

pub(super) fn verify_tls12(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = parse(leaf)?;
    let is_valid = ALGORITHMS.mapping.iter().any(|(scheme, candidates)| {
        *scheme == signed.scheme && has_signed(&leaf, candidates, message, signed.signature())
    });
    let valid = is_valid.then(HandshakeSignatureValid::assertion);
    valid.ok_or(CertificateError::BadSignature.into())
}

pub(super) fn verify_tls13(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = parse(leaf)?;
    let key = leaf.public_key().raw.into();
    verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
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
