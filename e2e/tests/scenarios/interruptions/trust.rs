//! The invariant of a CA rotation: at every moment, each party accepts every other's certificate.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use standby_e2e::cluster::simulated::secret_text;
use standby_e2e::error::{Result, ensure};

/// What a node, the operator or a client presents and trusts, in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    pub certificate: String,
    pub authorities: String,
}

impl Credentials {
    pub fn of(secret: &Secret) -> Result<Self> {
        Ok(Self {
            certificate: secret_text(secret, "tls.crt")?,
            authorities: secret_text(secret, "ca.crt")?,
        })
    }

    /// Whether this party accepts the certificate of `other`.
    pub fn trusts(&self, other: &Self) -> Result<bool> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(self.authorities.as_bytes()) {
            roots.add(authority?)?;
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        let certificate = CertificateDer::from_pem_slice(other.certificate.as_bytes())?;
        let outcome = verifier.verify_client_cert(&certificate, &[], UnixTime::now());
        Ok(outcome.is_ok())
    }
}

/// Checks that the party `changed` and each of the others accept each other.
pub fn check(parties: &BTreeMap<String, Credentials>, changed: &str) -> Result<()> {
    let own = &parties[changed];
    for (name, other) in parties {
        ensure(own.trusts(other)? && other.trusts(own)?, || {
            format!("{changed} and {name} do not trust each other")
        })?;
    }
    Ok(())
}
