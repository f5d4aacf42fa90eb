//! Trusted certificates, and the one verification of a client's or a server's chain against them.

use std::cell::Cell;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use webpki::{
    CertRevocationList, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter,
    RevocationCheckDepth, RevocationOptionsBuilder, VerifiedPath,
};
use x509_parser::prelude::X509Certificate;

use super::certificate::{check_validity, has_expired, is_version_1, may_issue, parse};
use super::lenient::LenientLeaf;
use super::path::{Cause, Peer, Refusal, objections};
use super::pem::{PemError, PemFile};
use super::signature::has_issued;

/// Whose certificate is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// All its limits apply.
    User,
    /// Only its path length and name constraints apply. The nodes must accept what the operator
    /// signs with it, and the operator removes it when that is safe.
    Cluster,
}

/// Trusted certificates. Each admits itself, and a CA also those that it may issue.
#[derive(Debug, Default)]
pub struct Roots {
    certificates: Vec<(CertificateDer<'static>, Origin)>,
    /// The same certificates, in the same order.
    anchors: Vec<TrustAnchor<'static>>,
    /// If there is one, every leaf's issuer needs one.
    pub(super) crls: Vec<CertRevocationList<'static>>,
}

impl Roots {
    /// The certificates of `file`, which must have one.
    pub fn of(file: &PemFile, origin: Origin) -> Result<Self, PemError> {
        file.certificates()?;
        let mut this = Self::default();
        this.add_file(file, origin).map(|_| this)
    }

    /// Adds the certificates of `file`, and returns their number.
    pub fn add_file(&mut self, file: &PemFile, origin: Origin) -> Result<usize, PemError> {
        let added = self.add(&file.sections()?, origin);
        added.map_err(|error| file.error(error))
    }

    /// Adds `certificates`, and returns their number.
    pub fn add(&mut self, certificates: &[CertificateDer], origin: Origin) -> Result<usize, Error> {
        for der in certificates {
            let anchor = webpki::anchor_from_trusted_cert(der).map_err(translate)?;
            self.anchors.push(anchor.to_owned());
            self.certificates.push((der.clone().into_owned(), origin));
        }
        Ok(certificates.len())
    }

    /// The certificates that are marked as CAs, including the expired ones.
    pub(super) fn cas(&self) -> impl Iterator<Item = (X509Certificate<'_>, Origin)> {
        let all = self.certificates.iter();
        all.filter_map(|(der, origin)| Some((parse(der).ok().filter(may_issue)?, *origin)))
    }

    /// Checks that a chain is valid at `now`, and returns the trusted certificate that it ends in.
    pub(super) fn verify(
        &self,
        peer: Peer,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<&CertificateDer<'static>, Error> {
        // webpki's errors cannot carry it. It says more than they do, because its path is signed.
        let refusal = Cell::new(None);
        let allows = |(root, origin): &(CertificateDer<'_>, Origin), cas: &[CertificateDer<'_>]| {
            let issuers = cas.iter().chain((root != leaf).then_some(root));
            let path = issuers.map(AsRef::as_ref);
            let checked = check_path([leaf.as_ref()].into_iter().chain(path), *origin, peer, now);
            checked.map_err(|error| refusal.set(Some(error))).is_ok()
        };

        // webpki neither trusts a certificate without a chain, nor parses version 1.
        let parsed = parse(leaf)?;
        let is_old = is_version_1(&parsed) && self.crls.is_empty();
        for root in &self.certificates {
            if root.0 == *leaf || (is_old && has_issued(&root.0, &parsed)) {
                check_validity(&parsed, now)?;
                if allows(root, &[]) {
                    return Ok(&root.0);
                }
            }
        }

        let root_of = |path: &VerifiedPath<'_>| {
            let mut anchors = self.anchors.iter();
            let index = anchors.position(|anchor| std::ptr::eq(anchor, path.anchor()));
            &self.certificates[index.expect("the path ends in one of these anchors")]
        };
        let check = |path: &VerifiedPath<'_>| {
            let cas = path.intermediate_certificates().map(webpki::Cert::der);
            let is_allowed = allows(root_of(path), &cas.collect::<Vec<_>>());
            is_allowed.then_some(()).ok_or(webpki::Error::UnknownIssuer)
        };
        let crls: Vec<_> = self.crls.iter().collect();
        let revocation = RevocationOptionsBuilder::new(&crls).ok();
        let lenient = LenientLeaf::new(leaf)?;
        let algorithms = lenient.algorithms();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            algorithms.iter().map(|one| one as _).collect();
        let root = EndEntityCert::try_from(&lenient.copy).and_then(|copy| {
            let path = copy.verify_for_usage(
                &algorithms,
                &self.anchors,
                intermediates,
                now,
                peer,
                revocation.map(|lists| lists.with_depth(RevocationCheckDepth::EndEntity).build()),
                Some(&check),
            )?;
            Ok(&root_of(&path).0)
        });
        root.map_err(|error| refusal.take().unwrap_or_else(|| translate(error)))
    }
}

/// Checks a signed path from its leaf to a trusted certificate of `origin`.
fn check_path<'a>(
    path: impl Iterator<Item = &'a [u8]>,
    origin: Origin,
    peer: Peer,
    now: UnixTime,
) -> Result<(), Error> {
    let path: Vec<_> = path.map(parse).collect::<Result<_, _>>()?;
    for (height, certificate) in path.iter().enumerate() {
        let mut causes = objections(&path, height, peer);
        let is_trusted_ca = height > 0 && height + 1 == path.len();
        if is_trusted_ca && origin == Origin::Cluster {
            causes.retain(|cause| *cause == Cause::PathTooLong);
        } else if is_trusted_ca {
            // An open connection is verified as of its handshake, and its CA may be renewed since.
            let is_early = check_validity(certificate, now.max(UnixTime::now()))
                == Err(CertificateError::NotValidYet);
            causes.extend(is_early.then_some(Cause::CaNotValidYet));
            causes.extend(has_expired(certificate, now).then_some(Cause::ExpiredCa));
        }
        if let Some(&cause) = causes.first() {
            let subject = certificate.subject().to_string();
            let refusal = OtherError(Arc::new(Refusal { cause, subject }));
            return Err(CertificateError::Other(refusal).into());
        }
    }
    Ok(())
}

/// Leaves the usages to [`objections`], because webpki does not know `anyExtendedKeyUsage`.
impl ExtendedKeyUsageValidator for Peer {
    fn validate(&self, mut usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        usages.try_for_each(|usage| usage.map(drop))
    }
}

/// rustls keeps its own translation of these errors private.
fn translate(error: webpki::Error) -> Error {
    Error::from(match error {
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}
