//! Decides which certificates of a store are trusted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use standby_interface::tls::certificate::check_validity;
use standby_interface::tls::{LenientLeaf, PemFile, readable};

use crate::error::{Error, Result};
use crate::files::Files;

/// Trusts the public roots, which are built in because the image has none, and the certificates in
/// the files of `--ca-dir`.
pub(super) fn config(ca_dir: Option<&Files>) -> Result<ClientConfig> {
    let mut roots = public_roots();
    let mut pinned = Vec::new();
    for (name, pem) in ca_dir.into_iter().flatten() {
        let file = PemFile::new("--ca-dir", name.into(), pem);
        pinned.extend(file.add_to(&mut roots).map_err(Error::configuration)?);
    }
    if ca_dir.is_some() && pinned.is_empty() {
        return Err(Error::configuration("--ca-dir holds no PEM certificate"));
    }
    let mut config = verifying(roots, pinned)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// A client's configuration that trusts only the certificates in `ca`, or else the public roots.
pub fn trusting(ca: Option<&PemFile>) -> Result<ClientConfig> {
    let Some(ca) = ca else {
        return verifying(public_roots(), Vec::new());
    };
    let roots = ca.roots().map_err(Error::configuration)?;
    let pinned = ca.add_to(&mut RootCertStore::empty());
    verifying(roots, pinned.map_err(Error::configuration)?)
}

fn public_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
    roots
}

fn verifying(roots: RootCertStore, pinned: Vec<CertificateDer<'static>>) -> Result<ClientConfig> {
    let roots = Arc::new(roots);
    let chains = WebPkiServerVerifier::builder(Arc::clone(&roots)).build();
    let chains = chains.map_err(Error::configuration)?;
    Ok(ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier {
            chains,
            roots,
            pinned,
        }))
        .with_no_client_auth())
}

#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    roots: Arc<RootCertStore>,
    /// These need no chain.
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.pinned.iter().any(|pinned| pinned == leaf) {
            check_validity(leaf, now)?;
        } else if let Some(lenient) = LenientLeaf::parse(leaf) {
            lenient.verify_server(&self.roots.roots, intermediates, now)?;
        } else {
            return (self.chains).verify_server_cert(leaf, intermediates, name, ocsp, now);
        }
        verify_server_name(&ParsedCertificate::try_from(&readable(leaf))?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        (self.chains).verify_tls12_signature(message, &readable(certificate), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        (self.chains).verify_tls13_signature(message, &readable(certificate), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
