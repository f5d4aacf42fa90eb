//! Decides which client certificates the client ports accept, and which of them are nodes.

use std::collections::HashSet;
use std::path::Path;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use standby_core::identity;
use webpki::OwnedCertRevocationList;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::certificate::{dns_names, has_expired, is_version_1, parse};
use super::lenient::LenientLeaf;
use super::path::{Peer, is_malformed};
use super::pem::{NO_CERTIFICATE, PemError, PemFile};
use super::provider::ALGORITHMS;
use super::roots::{Origin, Roots};
use super::signature;

/// The DNS names of the operator and the mirror, whose certificates are only for the control port.
const CONTROL_IDENTITIES: [&str; 2] = [identity::OPERATOR, identity::MIRROR];

/// An issuer, or `None` for any, and a serial number.
type Revocation = (Option<Vec<u8>>, Vec<u8>);

/// Accepts a client certificate that is trusted or has a trusted CA, unless it is revoked.
#[derive(Debug, Default)]
pub struct ClientVerifier {
    /// The cluster's certificates and the user's.
    roots: Roots,
    /// Only the cluster's CA, because the user's can put any name in a certificate.
    cluster: Roots,
    peer: Peer,
    revoked: HashSet<Revocation>,
    hostnames: Option<Box<[ServerName<'static>]>>,
    /// The CAs that a handshake names to the client.
    hints: Vec<DistinguishedName>,
}

impl ClientVerifier {
    /// Accepts every client that `roots` admit.
    #[must_use]
    pub fn new(roots: Roots) -> Self {
        let subjects = roots.cas().map(|(ca, _)| ca.subject().as_raw().to_vec());
        Self {
            hints: subjects.map(Into::into).collect(),
            roots,
            ..Self::default()
        }
    }

    /// Follows etcd, where `crl` revokes a serial number of any issuer, and neither its signature nor
    /// its dates are checked. Returns `None` without a CA.
    pub fn like_etcd(
        cluster_ca: Option<&PemFile>,
        user_ca: Option<&PemFile>,
        crl: Option<&PemFile>,
        hostnames: Option<Box<[ServerName<'static>]>>,
    ) -> Result<Option<Self>, PemError> {
        let mut roots = match user_ca {
            Some(file) => Roots::of(file, Origin::User)?,
            None if cluster_ca.is_some() => Roots::default(),
            None => return Ok(None),
        };
        let mut cluster = Roots::default();
        if let Some(file) = cluster_ca {
            cluster = Roots::of(file, Origin::Cluster)?;
            roots.add_file(file, Origin::Cluster)?;
        }
        let mut this = Self {
            cluster,
            hostnames,
            ..Self::new(roots)
        };
        if let Some(file) = crl {
            let mut lists = file.sections()?;
            if lists.is_empty() {
                lists.push(file.bytes.clone().into());
            }
            let revoked = revocations(file, &lists)?.into_iter();
            this.revoked = revoked.map(|(_, serial)| (None, serial)).collect();
        }
        Ok(Some(this))
    }

    /// Follows the `<ssl>` section of `runzeo`, where a file or directory holds certificates and
    /// revocation lists. A list applies to its own issuer. If there is one, every CA needs one.
    pub fn like_runzeo(flag: &'static str, path: &Path) -> Result<Self, PemError> {
        let files = PemFile::read_all(flag, path)?;
        let mut roots = Roots::default();
        let counts = files.iter().map(|file| roots.add_file(file, Origin::User));
        if counts.sum::<Result<usize, _>>()? == 0 {
            return Err(PemError::Content(flag, path.into(), NO_CERTIFICATE.into()));
        }
        let mut this = Self {
            peer: Peer::RunzeoClient,
            ..Self::new(roots)
        };
        let has_cas = this.roots.cas().next().is_some();
        for file in &files {
            let lists = file.sections()?;
            this.revoked.extend(revocations(file, &lists)?);
            // Without a CA, a list that webpki cannot parse is still of use.
            for list in lists.iter().filter(|_| has_cas) {
                let list = OwnedCertRevocationList::from_der(list);
                let list = list.map_err(|error| file.error(error))?;
                this.roots.crls.push(list.into());
            }
        }
        Ok(this)
    }

    fn is_revoked(&self, certificate: &X509Certificate<'_>) -> bool {
        let serial = certificate.serial.to_bytes_be();
        let mut issuers = [None, Some(certificate.issuer().as_raw().to_vec())].into_iter();
        issuers.any(|issuer| self.revoked.contains(&(issuer, serial.clone())))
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
        let cas = self.roots.cas();
        let expired = cas.filter(|(ca, origin)| *origin == Origin::User && has_expired(ca, now));
        expired.map(|(ca, _)| ca.subject().to_string()).collect()
    }

    /// Whether the cluster's CA has issued `chain` to a node.
    pub fn is_node(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.is_issued_by_cluster(chain, &[identity::NODE], UnixTime::now())
    }

    /// Whether the cluster's CA has issued `chain` for one of `identities`.
    fn is_issued_by_cluster(
        &self,
        chain: &[CertificateDer<'_>],
        identities: &[&str],
        now: UnixTime,
    ) -> bool {
        let Some((leaf, rest)) = chain.split_first() else {
            return false;
        };
        let names = dns_names(leaf).unwrap_or_default();
        names.iter().any(|name| identities.contains(&name.as_str()))
            && self.cluster.verify(self.peer, leaf, rest, now).is_ok()
    }

    /// Applies the revocation list and the allowed host names to a chain that ends in `root`.
    fn check_restrictions(&self, chain: &[CertificateDer<'_>], root: &[u8]) -> Result<(), Error> {
        // A client's certificate of version 1 counts as a CA, and must not outlive its revocation.
        let is_old = is_version_1(&parse(root)?) || is_version_1(&parse(&chain[0])?);
        let presented = chain.iter().map(AsRef::as_ref);
        for der in presented.chain(is_old.then_some(root)) {
            let certificate = parse(der)?;
            if self.is_revoked(&certificate) {
                return Err(CertificateError::Revoked.into());
            } else if is_malformed(&certificate, self.peer) {
                // Go also refuses a certificate that the path does not need.
                return Err(CertificateError::BadEncoding.into());
            }
        }
        let Some(hostnames) = &self.hostnames else {
            return Ok(());
        };
        let leaf = LenientLeaf::new(&chain[0])?;
        let is_allowed = hostnames.iter().any(|name| leaf.check_name(name).is_ok());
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
        let root = self.roots.verify(self.peer, leaf, intermediates, now)?;
        if self.is_issued_by_cluster(&chain, &CONTROL_IDENTITIES, now) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        match self.check_restrictions(&chain, root) {
            // The user's restrictions must not keep nodes from forwarding.
            Err(error) if !self.is_issued_by_cluster(&chain, &[identity::NODE], now) => Err(error),
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
