//! Lets webpki verify the leaves that Go accepts for a client or a server.
//!
//! webpki refuses a leaf that is marked as a CA, or has critical policies. Neither restricts the leaf.
//! So webpki gets a copy in which they are hidden, and checks its chain, dates and name constraints as
//! usual. Only the issuer's signature is checked against the original bytes.

use std::ops::Range;

use rustls::client::verify_server_name;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use x509_parser::prelude::{ParsedExtension, X509Extension};

use super::certificate::parse;
use super::provider::ALGORITHMS;

/// The last byte of the OID 2.5.29.127, which names no extension.
const UNASSIGNED: u8 = 127;
/// The field that follows the OID of a critical extension.
const CRITICAL: [u8; 3] = [0x01, 0x01, 0xff];

/// A leaf, and its copy without the extensions that webpki must not see.
pub(super) struct LenientLeaf<'a> {
    original: &'a [u8],
    pub(super) copy: CertificateDer<'static>,
    /// The part that the issuer has signed.
    signed: Range<usize>,
}

impl<'a> LenientLeaf<'a> {
    pub(super) fn new(original: &'a [u8]) -> Result<Self, CertificateError> {
        let parsed = parse(original)?;
        let mut copy = original.to_vec();
        for extension in parsed.extensions().iter().filter(|one| is_in_the_way(one)) {
            let oid = range_in(original, extension.oid.as_bytes())?;
            copy[oid.end - 1] = UNASSIGNED;
            if copy[oid.end..].starts_with(&CRITICAL) {
                copy[oid.end + CRITICAL.len() - 1] = 0;
            }
        }
        Ok(Self {
            original,
            copy: copy.into(),
            signed: range_in(original, parsed.tbs_certificate.as_ref())?,
        })
    }

    /// The algorithms with which webpki must verify the copy's chain.
    pub(super) fn algorithms(&self) -> Vec<OfOriginal<'_>> {
        let wrap = |&algorithm| OfOriginal {
            algorithm,
            signed: &self.original[self.signed.clone()],
            signed_copy: &self.copy[self.signed.clone()],
        };
        ALGORITHMS.all.iter().map(wrap).collect()
    }

    /// Checks that `name` is among the alternative names.
    pub(super) fn check_name(&self, name: &ServerName<'_>) -> Result<(), Error> {
        verify_server_name(&ParsedCertificate::try_from(&self.copy)?, name)
    }
}

fn is_in_the_way(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => constraints.ca,
        ParsedExtension::CertificatePolicies(_) => extension.critical,
        _ => false,
    }
}

/// Where `part`, which the parser has borrowed from `whole`, is in it.
fn range_in(whole: &[u8], part: &[u8]) -> Result<Range<usize>, CertificateError> {
    let start = part.as_ptr().addr().checked_sub(whole.as_ptr().addr());
    let range = start.map(|start| start..start + part.len());
    let range = range.filter(|range| whole.get(range.clone()) == Some(part));
    range.ok_or(CertificateError::BadEncoding)
}

/// An algorithm that verifies the original whenever webpki asks it to verify the copy.
#[derive(Debug)]
pub(super) struct OfOriginal<'a> {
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
