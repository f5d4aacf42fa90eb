//! Decides which client certificates the client ports accept, and which of them are nodes.

use std::collections::HashSet;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::Settings;
use super::files::{File, Files};
use crate::tls::{NODE_IDENTITY, names_of};

/// Verifies client certificates.
#[derive(Debug)]
pub(super) struct Verifier {
    /// Trusts the cluster's CA and the user's.
    clients: Arc<dyn ClientCertVerifier>,
    /// Trusts only the cluster's CA, because the user's can put any name in a certificate.
    nodes: Option<Arc<dyn ClientCertVerifier>>,
    /// The user's CA certificates. Go accepts each as a client's own, but webpki does not.
    pinned: Vec<CertificateDer<'static>>,
    revoked: HashSet<Vec<u8>>,
    hostnames: Option<Box<[ServerName<'static>]>>,
}

impl Verifier {
    /// `None` if clients present no certificate.
    pub(super) fn new(
        files: &Files,
        settings: &Settings,
        provider: &Arc<CryptoProvider>,
    ) -> anyhow::Result<Option<Self>> {
        let cluster = files
            .cluster_ca
            .as_ref()
            .filter(|_| settings.trusts_cluster);
        let user = files.user_ca.as_ref();
        let Some(clients) = trusting(&[cluster, user], provider)? else {
            return Ok(None);
        };
        let revoked = files.crl.as_ref().map(File::revoked_serials);
        Ok(Some(Self {
            clients,
            nodes: trusting(&[cluster], provider)?,
            pinned: user
                .map(File::certificates)
                .transpose()?
                .unwrap_or_default(),
            revoked: revoked.transpose()?.unwrap_or_default(),
            hostnames: settings.options.client_cert_allowed_hostname.clone(),
        }))
    }

    /// Whether the cluster's CA has issued `chain` to a node.
    pub(super) fn is_node(&self, chain: &[CertificateDer<'_>]) -> bool {
        let (Some(nodes), Some((leaf, rest))) = (&self.nodes, chain.split_first()) else {
            return false;
        };
        let names = names_of(Some(chain)).unwrap_or_default();
        names.iter().any(|name| name == NODE_IDENTITY)
            && (nodes.verify_client_cert(leaf, rest, UnixTime::now())).is_ok()
    }

    /// Applies the revocation list and the allowed host names to a chain, which is not empty.
    fn check_restrictions(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        for certificate in chain {
            let serial = parse(certificate)?.serial.to_bytes_be();
            if self.revoked.contains(&serial) {
                return Err(CertificateError::Revoked.into());
            }
        }
        let Some(hostnames) = &self.hostnames else {
            return Ok(());
        };
        let leaf = ParsedCertificate::try_from(&chain[0])?;
        let is_allowed = hostnames
            .iter()
            .any(|it| verify_server_name(&leaf, it).is_ok());
        let refusal = Error::from(CertificateError::NotValidForName);
        is_allowed.then_some(()).ok_or(refusal)
    }
}

/// A verifier that trusts the CAs in `files`; `None` if there are none.
fn trusting(
    files: &[Option<&File>],
    provider: &Arc<CryptoProvider>,
) -> anyhow::Result<Option<Arc<dyn ClientCertVerifier>>> {
    let mut roots = RootCertStore::empty();
    for file in files.iter().flatten() {
        for certificate in file.certificates()? {
            roots.add(certificate).map_err(|error| file.error(error))?;
        }
    }
    if roots.is_empty() {
        return Ok(None);
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(provider));
    Ok(Some(builder.build()?))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    let parsed = X509Certificate::from_der(certificate);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

/// The subject's common name, unless it is empty. Of several, Go takes the last.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = parse(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?;
    let name = name.as_str().ok().filter(|name| !name.is_empty());
    name.map(str::to_owned)
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.pinned.iter().any(|pinned| pinned == leaf) {
            self.clients.verify_client_cert(leaf, intermediates, now)?;
        } else if !parse(leaf)?.validity().is_valid() {
            return Err(CertificateError::Expired.into());
        }
        let chain = [std::slice::from_ref(leaf), intermediates].concat();
        match self.check_restrictions(&chain) {
            // The user's restrictions must not keep nodes from forwarding.
            Err(error) if !self.is_node(&chain) => Err(error),
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        (self.clients).verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        (self.clients).verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}
