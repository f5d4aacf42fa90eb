//! Decides which certificates of a server are trusted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::certificate::parse;
use super::lenient::LenientLeaf;
use super::path::Peer;
use super::provider::{ALGORITHMS, with_default_versions};
use super::roots::Roots;
use super::signature;

/// Accepts a server's certificate that has the dialed name, and is trusted or has a trusted CA.
#[derive(Debug)]
pub struct ServerVerifier {
    /// The trusted certificates.
    pub roots: Roots,
    /// Whether a certificate without alternative names is valid for any name if it is trusted itself.
    /// Plain `openssl req -x509` makes such certificates.
    pub admits_nameless: bool,
}

impl ServerVerifier {
    /// Requires the dialed name of every certificate, as Go does.
    #[must_use]
    pub fn new(roots: Roots) -> Self {
        Self {
            roots,
            admits_nameless: false,
        }
    }

    /// The settings of a client that has no certificate yet.
    #[must_use]
    pub fn into_config(self) -> ClientConfig {
        with_default_versions(default_provider())
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_no_client_auth()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let root = self.roots.verify(Peer::Server, leaf, intermediates, now)?;
        let is_nameless = matches!(parse(leaf)?.subject_alternative_name(), Ok(None));
        if !(self.admits_nameless && is_nameless && root == leaf) {
            LenientLeaf::new(leaf)?.check_name(name)?;
        }
        Ok(ServerCertVerified::assertion())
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
