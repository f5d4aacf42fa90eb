//! The contents of the client ports' TLS files. An error names the flag and the file.

use std::collections::HashSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, anyhow};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

use crate::config::ClientTlsOptions;

/// All files, as they were at one time.
#[derive(PartialEq, Eq)]
pub(super) struct Files {
    cluster_pair: Option<(File, File)>,
    user_pair: Option<(File, File)>,
    pub(super) cluster_ca: Option<File>,
    pub(super) user_ca: Option<File>,
    pub(super) crl: Option<File>,
}

impl Files {
    pub(super) fn read(options: &ClientTlsOptions, cluster_dir: Option<&Path>) -> Result<Self> {
        let cluster = |name: &str| File::read("--tls-dir", cluster_dir.map(|dir| dir.join(name)));
        let certificate = File::read("--cert-file", options.cert_file.clone())?;
        Ok(Self {
            cluster_pair: cluster("tls.crt")?.zip(cluster("tls.key")?),
            user_pair: certificate.zip(File::read("--key-file", options.key_file.clone())?),
            cluster_ca: cluster("ca.crt")?,
            user_ca: File::read("--trusted-ca-file", options.trusted_ca_file.clone())?,
            crl: File::read("--client-crl-file", options.client_crl_file.clone())?,
        })
    }

    pub(super) fn cluster_key(
        &self,
        provider: &CryptoProvider,
    ) -> Result<Option<Arc<CertifiedKey>>> {
        let pair = self.cluster_pair.as_ref();
        pair.map(|pair| certified_key(pair, provider)).transpose()
    }

    pub(super) fn user_key(&self, provider: &CryptoProvider) -> Result<Option<Arc<CertifiedKey>>> {
        let pair = self.user_pair.as_ref();
        pair.map(|pair| certified_key(pair, provider)).transpose()
    }
}

fn certified_key(
    (certificate, key): &(File, File),
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>> {
    let chain = certificate.certificates()?;
    let certified = CertifiedKey::from_der(chain, key.private_key()?, provider);
    certified.map(Arc::new).map_err(|error| {
        let key = key.path.display();
        certificate.error(format_args!("cannot be used with the key {key}: {error}"))
    })
}

/// A file that a flag names.
#[derive(PartialEq, Eq)]
pub(super) struct File {
    flag: &'static str,
    path: PathBuf,
    bytes: Vec<u8>,
}

impl File {
    fn read(flag: &'static str, path: Option<PathBuf>) -> Result<Option<Self>> {
        let Some(path) = path else { return Ok(None) };
        match std::fs::read(&path) {
            Ok(bytes) => Ok(Some(Self { flag, path, bytes })),
            Err(error) => Err(anyhow!("{flag}: cannot read {}: {error}", path.display())),
        }
    }

    pub(super) fn error(&self, what: impl Display) -> anyhow::Error {
        anyhow!("{}: {}: {what}", self.flag, self.path.display())
    }

    fn sections<T: PemObject>(&self) -> Result<Vec<T>> {
        let sections: Result<_, _> = T::pem_slice_iter(&self.bytes).collect();
        sections.map_err(|error| self.error(error))
    }

    /// At least one certificate.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>> {
        let found = Some(self.sections()?).filter(|found: &Vec<_>| !found.is_empty());
        found.ok_or_else(|| self.error("no PEM certificate found"))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>> {
        if String::from_utf8_lossy(&self.bytes).contains("ENCRYPTED") {
            return Err(self.error("the key is encrypted; decrypt it with `openssl pkey`"));
        }
        let key = PrivateKeyDer::from_pem_slice(&self.bytes);
        key.map_err(|error| self.error(format_args!("no usable PEM private key: {error}")))
    }

    /// The serial numbers in the revocation lists. As in etcd, the file is trusted as it is: neither
    /// the signature nor the dates of a list are checked.
    pub(super) fn revoked_serials(&self) -> Result<HashSet<Vec<u8>>> {
        let mut lists: Vec<CertificateRevocationListDer<'static>> = self.sections()?;
        if lists.is_empty() {
            lists.push(self.bytes.clone().into());
        }
        let mut serials = HashSet::new();
        for list in &lists {
            let (_, list) = CertificateRevocationList::from_der(list)
                .map_err(|_| self.error("not a certificate revocation list in PEM or DER"))?;
            let revoked = list.iter_revoked_certificates();
            serials.extend(revoked.map(|entry| entry.serial().to_bytes_be()));
        }
        Ok(serials)
    }
}
