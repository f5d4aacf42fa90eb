//! Certificates that Go accepts for a client or a server, and that webpki refuses.
//!
//! webpki refuses a leaf that is marked as a CA, has `anyExtendedKeyUsage` in place of the usage that
//! is needed, or has critical policies. None of these extensions restricts the leaf. So webpki gets a
//! copy in which they are hidden, and checks its chain, dates and name constraints as usual. Only the
//! issuer's signature is checked against the original bytes.

use std::sync::Arc;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
    TrustAnchor, UnixTime,
};
use rustls::{CertificateError, Error, OtherError};
use webpki::{EndEntityCert, KeyUsage, RevocationOptions};
use x509_parser::prelude::{ParsedExtension, X509Extension};

use super::certificate::parse;
use super::provider::ALGORITHMS;

/// The last byte of the OID 2.5.29.127, which names no extension.
const UNASSIGNED: u8 = 127;
/// The field that follows the OID of a critical extension.
const CRITICAL: [u8; 3] = [0x01, 0x01, 0xff];

/// A leaf with an extension that webpki must not see.
pub struct LenientLeaf {
    copy: CertificateDer<'static>,
    /// The part of the original that its issuer has signed.
    signed: Vec<u8>,
    /// That part of the copy.
    signed_copy: Vec<u8>,
}

impl LenientLeaf {
    /// Returns `None` for any other certificate.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let original = parse(der).ok()?;
        let extensions = original.extensions().iter();
        let mut hidden = extensions.filter(|found| is_in_the_way(found)).peekable();
        hidden.peek()?;
        let mut copy = der.to_vec();
        for extension in hidden {
            let oid = range_in(der, extension.oid.as_bytes())?;
            *copy.get_mut(oid.end - 1)? = UNASSIGNED;
            let flag = copy.get_mut(oid.end..oid.end + CRITICAL.len())?;
            if *flag == CRITICAL {
                flag[2] = 0;
            }
        }
        let signed = original.tbs_certificate.as_ref();
        Some(Self {
            signed_copy: copy.get(range_in(der, signed)?)?.to_vec(),
            signed: signed.to_vec(),
            copy: copy.into(),
        })
    }

    /// Checks that the chain of this server's certificate ends in one of `anchors`.
    pub fn verify_server(
        &self,
        anchors: &[TrustAnchor<'_>],
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify(anchors, intermediates, now, KeyUsage::server_auth(), None)
    }

    pub(super) fn verify(
        &self,
        anchors: &[TrustAnchor<'_>],
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
        revocation: Option<RevocationOptions<'_>>,
    ) -> Result<(), Error> {
        let wrap = |algorithm: &&'static dyn SignatureVerificationAlgorithm| OfOriginal {
            algorithm: *algorithm,
            signed: &self.signed,
            signed_copy: &self.signed_copy,
        };
        let wrapped: Vec<_> = ALGORITHMS.all.iter().map(wrap).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            wrapped.iter().map(|algorithm| algorithm as _).collect();
        let leaf = EndEntityCert::try_from(&self.copy).map_err(refusal)?;
        let path = leaf.verify_for_usage(
            &algorithms,
            anchors,
            intermediates,
            now,
            usage,
            revocation,
            None,
        );
        path.map(drop).map_err(refusal)
    }
}

/// `leaf` in a form from which webpki reads the key and the names. Its signature may be invalid.
pub fn readable<'a>(leaf: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    LenientLeaf::parse(leaf).map_or_else(|| leaf.as_ref().into(), |lenient| lenient.copy)
}

fn is_in_the_way(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => constraints.ca,
        ParsedExtension::ExtendedKeyUsage(usages) => usages.any,
        ParsedExtension::CertificatePolicies(_) => extension.critical,
        _ => false,
    }
}

/// Where `part`, which the parser has borrowed from `whole`, is in it.
fn range_in(whole: &[u8], part: &[u8]) -> Option<std::ops::Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    let range = start..start + part.len();
    (whole.get(range.clone())? == part).then_some(range)
}

/// rustls keeps its own translation of these errors private.
pub(super) fn refusal(error: webpki::Error) -> Error {
    Error::from(match error {
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// An algorithm that verifies the original whenever webpki asks it to verify the copy.
#[derive(Debug)]
struct OfOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    signed: &'a [u8],
    signed_copy: &'a [u8],
}

impl SignatureVerificationAlgorithm for OfOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let is_copy = message == self.signed_copy;
        let message = if is_copy { self.signed } else { message };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
