//! Decides which client certificates the client ports accept, and which of them are nodes.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::certificate::{check_validity, dns_names, has_expired, may_issue, parse};
use super::lenient::readable;
use super::pem::{NO_CERTIFICATE, PemError, PemFile};
use super::provider::ALGORITHMS;
use super::roots::{ExpiredCa, Root, Roots};
use super::version_1::Version1;

/// The DNS name that marks a node's certificate.
pub const NODE_IDENTITY: &str = "node.standby.dev";

/// The DNS names of the operator and the mirror, whose certificates are only for the control port.
pub const CONTROL_IDENTITIES: [&str; 2] = ["operator.standby.dev", "mirror.standby.dev"];

/// An issuer, or `None` for any, and a serial number.
type Revocation = (Option<Vec<u8>>, Vec<u8>);

/// Accepts a client certificate that is listed, or issued by a listed CA that has not expired, unless
/// it is revoked.
#[derive(Debug, Default)]
pub struct ClientVerifier {
    /// The cluster's CAs and the user's. Empty if only certificates of clients are listed.
    roots: Roots,
    /// Trusts only the cluster's CA, because the user's can put any name in a certificate.
    nodes: Option<Arc<dyn ClientCertVerifier>>,
    /// The user's certificates, each of which a client may present without a chain.
    listed: Vec<CertificateDer<'static>>,
    revoked: HashSet<Revocation>,
    /// Every CA needs a revocation list, which only webpki checks.
    needs_crls: bool,
    hostnames: Option<Box<[ServerName<'static>]>>,
    /// The CAs that a handshake names to the client.
    hints: Vec<DistinguishedName>,
}

impl ClientVerifier {
    /// Follows etcd, where `crl` revokes a serial number of any issuer, and neither its signature nor
    /// its dates are checked. Returns `None` without a CA.
    pub fn like_etcd(
        cluster_ca: Option<&PemFile>,
        user_ca: Option<&PemFile>,
        crl: Option<&PemFile>,
        hostnames: Option<Box<[ServerName<'static>]>>,
    ) -> Result<Option<Self>, PemError> {
        let Some(ca) = user_ca.or(cluster_ca) else {
            return Ok(None);
        };
        let mut this = Self {
            nodes: cluster_ca.map(PemFile::chain_verifier).transpose()?,
            hostnames,
            ..Self::default()
        };
        if let Some(file) = crl {
            let mut lists = file.sections()?;
            if lists.is_empty() {
                lists.push(file.bytes.clone().into());
            }
            let revoked = revocations(file, &lists)?.into_iter();
            this.revoked = revoked.map(|(_, serial)| (None, serial)).collect();
        }
        let mut roots = Vec::new();
        if let Some(file) = cluster_ca {
            // The operator replaces the cluster's CA, and removes the old one when that is safe.
            roots.extend(file.roots()?.roots.into_iter().map(Root::permanent));
        }
        if let Some(file) = user_ca {
            this.list(file, file.certificates()?, &mut roots)?;
        }
        this.roots = Roots::new(roots, Vec::new()).map_err(|error| ca.error(error))?;
        this.hints = this.roots.subjects();
        Ok(Some(this))
    }

    /// Follows the `<ssl>` section of `runzeo`, where a file or directory holds certificates and
    /// revocation lists. A list applies to its own issuer. If there is one, every CA needs one.
    pub fn like_runzeo(flag: &'static str, path: &Path) -> Result<Self, PemError> {
        let invalid = |what| PemError::Content(flag, path.into(), what);
        let files = PemFile::read_all(flag, path)?;
        let mut this = Self::default();
        let mut roots = Vec::new();
        let mut crls = Vec::new();
        for file in &files {
            let lists = file.sections()?;
            this.revoked.extend(revocations(file, &lists)?);
            crls.extend(lists);
        }
        for file in &files {
            this.list(file, file.sections()?, &mut roots)?;
        }
        if this.listed.is_empty() {
            return Err(invalid(NO_CERTIFICATE.to_owned()));
        }
        this.needs_crls = !crls.is_empty();
        this.roots = Roots::new(roots, crls).map_err(|error| invalid(error.to_string()))?;
        Ok(this)
    }

    /// Trusts the `certificates` of `file`. A client's certificate does not become a root, because
    /// webpki lets any root issue certificates, and its holder could then choose any name.
    fn list(
        &mut self,
        file: &PemFile,
        certificates: Vec<CertificateDer<'static>>,
        roots: &mut Vec<Root>,
    ) -> Result<(), PemError> {
        for der in certificates {
            let is_client = |listed: X509Certificate<'_>| {
                !may_issue(&listed) || (!listed.is_ca() && self.is_revoked(&listed))
            };
            if !parse(&der).is_ok_and(is_client) {
                roots.push(Root::expiring(&der).map_err(|error| file.error(error))?);
            }
            self.listed.push(der);
        }
        Ok(())
    }

    fn is_revoked(&self, certificate: &X509Certificate<'_>) -> bool {
        let serial = certificate.serial.to_bytes_be();
        let mut issuers = [None, Some(certificate.issuer().as_raw().to_vec())].into_iter();
        issuers.any(|issuer| self.revoked.contains(&(issuer, serial.clone())))
    }

    /// Whether `leaf` has version 1, and its issuer is a user's CA that has not expired at `time`.
    fn trusts_version_1(&self, leaf: &[u8], time: UnixTime) -> bool {
        let leaf = Version1::parse(leaf).filter(|_| !self.needs_crls);
        let listed = self.listed.iter().filter_map(|der| parse(der).ok());
        let mut issuers = listed.filter(|issuer| !has_expired(issuer, time));
        leaf.is_some_and(|leaf| {
            issuers
                .any(|issuer| !self.is_revoked(&issuer) && leaf.is_issued_by(&issuer, &ALGORITHMS))
        })
    }

    /// Checks that `leaf` is valid at `now`, and is listed or has a CA that has not expired at
    /// `cas_at`.
    fn check_issuer(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        cas_at: UnixTime,
    ) -> Result<(), Error> {
        if self.listed.iter().any(|listed| listed == leaf) || self.trusts_version_1(leaf, cas_at) {
            return Ok(check_validity(leaf, now)?);
        }
        self.roots.verify(leaf, intermediates, now, cas_at)
    }

    /// Why [`Self::check_issuer`] has refused `chain`, which is not empty. Its `error` would call an
    /// expired CA unknown.
    fn explain(&self, error: Error, chain: &[CertificateDer<'_>], now: UnixTime) -> Error {
        let expired = self.expired_cas(now);
        let certificates = chain.iter().filter_map(|der| parse(der).ok());
        let mut issuers = certificates.map(|certificate| certificate.issuer().to_string());
        let Some(subject) = issuers.find(|issuer| expired.contains(issuer)) else {
            return error;
        };
        let before_any_expiry = UnixTime::since_unix_epoch(Duration::ZERO);
        match self.check_issuer(&chain[0], &chain[1..], now, before_any_expiry) {
            Ok(()) => ExpiredCa { subject }.into(),
            Err(other) => other,
        }
    }

    /// Logs each of the user's CAs that has expired, and returns whether there are any.
    pub fn warn_of_expired_cas(&self, now: UnixTime) -> bool {
        let expired = self.expired_cas(now);
        for subject in &expired {
            tracing::warn!(
                subject,
                "a trusted CA has expired and no longer authenticates clients; renew or remove it"
            );
        }
        !expired.is_empty()
    }

    /// The subjects of the user's CAs that have expired at `now`.
    pub fn expired_cas(&self, now: UnixTime) -> Vec<String> {
        let listed = self.listed.iter().filter_map(|der| parse(der).ok());
        let cas = listed.filter(|ca| may_issue(ca) && has_expired(ca, now));
        cas.map(|ca| ca.subject().to_string()).collect()
    }

    /// Whether the cluster's CA has issued `chain` to a node.
    pub fn is_node(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.is_issued_by_cluster(chain, &[NODE_IDENTITY], UnixTime::now())
    }

    /// Whether the cluster's CA has issued `chain` for one of `identities`.
    fn is_issued_by_cluster(
        &self,
        chain: &[CertificateDer<'_>],
        identities: &[&str],
        now: UnixTime,
    ) -> bool {
        let (Some(cluster), Some((leaf, rest))) = (&self.nodes, chain.split_first()) else {
            return false;
        };
        let names = dns_names(leaf).unwrap_or_default();
        names.iter().any(|name| identities.contains(&name.as_str()))
            && cluster.verify_client_cert(leaf, rest, now).is_ok()
    }

    /// Applies the revocation list and the allowed host names to a chain, which is not empty.
    fn check_restrictions(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        for certificate in chain {
            if self.is_revoked(&parse(certificate)?) {
                return Err(CertificateError::Revoked.into());
            }
        }
        let Some(hostnames) = &self.hostnames else {
            return Ok(());
        };
        let leaf = readable(&chain[0]);
        let leaf = ParsedCertificate::try_from(&leaf)?;
        let is_allowed = hostnames
            .iter()
            .any(|hostname| verify_server_name(&leaf, hostname).is_ok());
        let refusal = Error::from(CertificateError::NotValidForName);
        is_allowed.then_some(()).ok_or(refusal)
    }
}

/// The entries of `lists`, which are from `file`.
fn revocations(
    file: &PemFile,
    lists: &[CertificateRevocationListDer<'_>],
) -> Result<Vec<Revocation>, PemError> {
    let mut all = Vec::new();
    for list in lists {
        let (_, list) = CertificateRevocationList::from_der(list)
            .map_err(|_| file.error("not a certificate revocation list in PEM or DER"))?;
        let issuer = list.issuer().as_raw();
        let entries = list.iter_revoked_certificates();
        all.extend(entries.map(|entry| (Some(issuer.to_vec()), entry.serial().to_bytes_be())));
    }
    Ok(all)
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain = [std::slice::from_ref(leaf), intermediates].concat();
        self.check_issuer(leaf, intermediates, now, now)
            .map_err(|error| self.explain(error, &chain, now))?;
        if self.is_issued_by_cluster(&chain, &CONTROL_IDENTITIES, now) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        match self.check_restrictions(&chain) {
            // The user's restrictions must not keep nodes from forwarding.
            Err(error) if !self.is_issued_by_cluster(&chain, &[NODE_IDENTITY], now) => Err(error),
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls12(message, signature, &ALGORITHMS),
            None => crypto::verify_tls12_signature(
                message,
                &readable(certificate),
                signature,
                &ALGORITHMS,
            ),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls13(message, signature, &ALGORITHMS),
            None => crypto::verify_tls13_signature(
                message,
                &readable(certificate),
                signature,
                &ALGORITHMS,
            ),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
