//! The CAs that a client's chain may end in, which become fewer as they expire.
//!
//! webpki ignores the dates of a root. So the roots are sorted by expiry, and a chain is verified
//! against those that remain at the time of its handshake.

use std::sync::{Arc, OnceLock};

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, TrustAnchor, UnixTime};
use rustls::server::VerifierBuilderError;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, DistinguishedName, Error, OtherError, RootCertStore};
use webpki::{
    BorrowedCertRevocationList, CertRevocationList, KeyUsage, RevocationCheckDepth,
    RevocationOptionsBuilder,
};

use super::certificate::{expires_unix, is_past};
use super::lenient::{LenientLeaf, refusal};
use super::pem::trusting;

/// The refusal of a chain that would be valid if its CA had not expired.
#[derive(Debug, thiserror::Error)]
#[error("the trusted CA {subject} has expired")]
pub(super) struct ExpiredCa {
    pub(super) subject: String,
}

impl From<ExpiredCa> for Error {
    fn from(cause: ExpiredCa) -> Self {
        CertificateError::Other(OtherError(Arc::new(cause))).into()
    }
}

/// A trusted CA.
#[derive(Debug)]
pub(super) struct Root {
    anchor: TrustAnchor<'static>,
    expires_unix: i64,
}

impl Root {
    /// A CA that is trusted until its certificate expires.
    pub(super) fn expiring(der: &CertificateDer<'_>) -> Result<Self, Error> {
        let mut store = RootCertStore::empty();
        store.add(der.clone())?;
        Ok(Self {
            anchor: store.roots.pop().expect("one root was added"),
            // Unreadable dates count as expired, so that the rest of a bundle stays usable.
            expires_unix: expires_unix(der).unwrap_or(i64::MIN),
        })
    }

    /// A CA that is trusted whatever its dates.
    pub(super) fn permanent(anchor: TrustAnchor<'static>) -> Self {
        Self {
            anchor,
            expires_unix: i64::MAX,
        }
    }
}

/// Trusted CAs and their revocation lists.
#[derive(Debug, Default)]
pub(super) struct Roots {
    by_expiry: Vec<Root>,
    crls: Vec<CertificateRevocationListDer<'static>>,
    /// At index N, the verifier without the first N roots. Each is built on first use, because a
    /// bundle may have hundreds of CAs.
    verifiers: Vec<OnceLock<Arc<dyn ClientCertVerifier>>>,
}

impl Roots {
    /// Fails if there is a root, and one of `crls` is unusable.
    pub(super) fn new(
        mut roots: Vec<Root>,
        crls: Vec<CertificateRevocationListDer<'static>>,
    ) -> Result<Self, VerifierBuilderError> {
        roots.sort_by_key(|root| root.expires_unix);
        let mut this = Self {
            verifiers: vec![OnceLock::new(); roots.len()],
            by_expiry: roots,
            crls,
        };
        if !this.by_expiry.is_empty() {
            this.verifiers[0] = this.build(0)?.into();
        }
        Ok(this)
    }

    /// The subjects of all roots, including the expired ones.
    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.store(0).subjects()
    }

    /// Checks that a client's chain is valid at `now`, and ends in a root that has not expired at
    /// `roots_at`.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        roots_at: UnixTime,
    ) -> Result<(), Error> {
        let has_expired = |root: &Root| is_past(root.expires_unix, roots_at);
        let expired = self.by_expiry.partition_point(has_expired);
        let verifier = self.verifiers.get(expired);
        let verifier = verifier.ok_or(CertificateError::UnknownIssuer)?;
        let Some(lenient) = LenientLeaf::parse(leaf) else {
            let verifier = verifier.get_or_init(|| {
                self.build(expired)
                    .expect("a root remains, and `new` has parsed the same revocation lists")
            });
            return verifier
                .verify_client_cert(leaf, intermediates, now)
                .map(drop);
        };
        let lists = self.crls.iter();
        let lists = lists.map(|der| BorrowedCertRevocationList::from_der(der).map(Into::into));
        let lists: Vec<CertRevocationList> = lists.collect::<Result<_, _>>().map_err(refusal)?;
        let lists: Vec<_> = lists.iter().collect();
        let revocation = RevocationOptionsBuilder::new(&lists).ok();
        let revocation =
            revocation.map(|options| options.with_depth(RevocationCheckDepth::EndEntity).build());
        let (anchors, usage) = (self.store(expired).roots, KeyUsage::client_auth());
        lenient.verify(&anchors, intermediates, now, usage, revocation)
    }

    fn store(&self, expired: usize) -> RootCertStore {
        let remaining = self.by_expiry[expired..].iter();
        remaining.map(|root| root.anchor.clone()).collect()
    }

    fn build(&self, expired: usize) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let builder = trusting(self.store(expired)).with_crls(self.crls.clone());
        builder.only_check_end_entity_revocation().build()
    }
}
