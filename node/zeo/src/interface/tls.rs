//! TLS of a standalone server, set up like the `<ssl>` section of `runzeo`: clients must present a
//! certificate that is either issued by a listed CA or itself listed.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// A file that a flag names.
#[derive(Clone, Copy)]
struct Named<'a>(&'static str, &'a Path);

impl Named<'_> {
    fn error(self, what: impl Display) -> String {
        format!("{} {}: {what}", self.0, self.1.display())
    }

    fn read(self) -> Result<Vec<u8>, String> {
        std::fs::read(self.1).map_err(|error| self.error(error))
    }

    /// All PEM sections of one kind.
    fn sections<T: PemObject>(self) -> Result<Vec<T>, String> {
        let sections: Result<_, _> = T::pem_slice_iter(&self.read()?).collect();
        sections.map_err(|error| self.error(error))
    }
}

/// Reads the server's certificate and key, and the file or directory that authenticates clients.
/// Without `key`, the certificate's file holds it.
pub(super) fn server_config(
    certificate: &Path,
    key: Option<&Path>,
    ca: &Path,
) -> Result<ServerConfig, String> {
    let certificate = Named("--zeo-tls-cert", certificate);
    let chain: Vec<CertificateDer> = certificate.sections()?;
    if chain.is_empty() {
        return Err(certificate.error("no PEM certificate found"));
    }
    let key_file = key.map_or(certificate, |key| Named("--zeo-tls-key", key));
    ServerConfig::builder()
        .with_client_cert_verifier(Arc::new(Verifier::read(Named("--zeo-tls-ca", ca))?))
        .with_single_cert(chain, private_key(key_file)?)
        .map_err(|error| certificate.error(format_args!("cannot be used with its key: {error}")))
}

fn private_key(file: Named) -> Result<PrivateKeyDer<'static>, String> {
    let text = file.read()?;
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| {
        if String::from_utf8_lossy(&text).contains("ENCRYPTED") {
            file.error("the key is encrypted; decrypt it with `openssl pkey`")
        } else {
            file.error(format_args!("no usable PEM private key: {error}"))
        }
    })
}

/// Accepts pinned certificates as well as issued ones. webpki alone refuses a self-signed
/// certificate as an end entity, because such a certificate is usually marked as a CA.
#[derive(Debug)]
struct Verifier {
    pinned: Vec<CertificateDer<'static>>,
    issued: Arc<dyn ClientCertVerifier>,
}

impl Verifier {
    fn read(ca: Named) -> Result<Self, String> {
        let mut pinned: Vec<CertificateDer> = Vec::new();
        let mut revocations: Vec<CertificateRevocationListDer> = Vec::new();
        for path in files_at(ca.1).map_err(|error| ca.error(error))? {
            let file = Named(ca.0, &path);
            pinned.extend(file.sections()?);
            revocations.extend(file.sections()?);
        }
        if pinned.is_empty() {
            return Err(ca.error("no PEM certificate found"));
        }
        let mut roots = RootCertStore::empty();
        for certificate in pinned.iter().cloned() {
            roots.add(certificate).map_err(|error| ca.error(error))?;
        }
        let issued = WebPkiClientVerifier::builder(Arc::new(roots))
            .with_crls(revocations)
            .only_check_end_entity_revocation()
            .build()
            .map_err(|error| ca.error(error))?;
        Ok(Self { pinned, issued })
    }
}

/// `path` itself, or the files in it if it is a directory.
fn files_at(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
    let mut files = entries.collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.is_file());
    Ok(files)
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if !self.pinned.iter().any(|pinned| pinned == end_entity) {
            return self
                .issued
                .verify_client_cert(end_entity, intermediates, now);
        }
        let (_, certificate) =
            X509Certificate::from_der(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        match certificate.validity() {
            valid if now < valid.not_before.timestamp() => {
                Err(CertificateError::NotValidYet.into())
            }
            valid if now > valid.not_after.timestamp() => Err(CertificateError::Expired.into()),
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.issued
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.issued
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
