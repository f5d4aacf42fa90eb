//! Loads certificates and keys from PEM files. An error names the flag and the file.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::certificate::parse;

/// The usable private keys.
const KEY_TYPES: &str =
    "the key must be RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519";

pub(super) const NO_CERTIFICATE: &str = "no PEM certificate found";

/// The flag and the path of an unusable file, and the cause.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The file cannot be read.
    #[error("{0}: cannot read {1}: {2}")]
    Read(&'static str, PathBuf, io::Error),
    /// The content is invalid.
    #[error("{0}: {1}: {2}")]
    Content(&'static str, PathBuf, String),
}

/// The content of a file that a flag names. It is not `Debug`, because it may be a key.
#[derive(PartialEq, Eq)]
pub struct PemFile {
    flag: &'static str,
    path: PathBuf,
    pub(super) bytes: Vec<u8>,
}

impl PemFile {
    /// A file that the caller has read.
    pub fn new(flag: &'static str, path: PathBuf, bytes: &[u8]) -> Self {
        let bytes = standby_core::input::text_or_binary(bytes);
        Self { flag, path, bytes }
    }

    /// Reads the file at `path`.
    pub fn read(flag: &'static str, path: impl Into<PathBuf>) -> Result<Self, PemError> {
        let path = path.into();
        match std::fs::read(&path) {
            Ok(bytes) => Ok(Self::new(flag, path, &bytes)),
            Err(error) => Err(PemError::Read(flag, path, error)),
        }
    }

    /// Reads `path`, or the files in it if it is a directory.
    pub(super) fn read_all(flag: &'static str, path: &Path) -> Result<Vec<Self>, PemError> {
        if !path.is_dir() {
            return Ok(vec![Self::read(flag, path)?]);
        }
        let entries: io::Result<Vec<_>> = path.read_dir().and_then(Iterator::collect);
        let entries = entries.map_err(|error| PemError::Read(flag, path.into(), error))?;
        let paths = entries.iter().map(std::fs::DirEntry::path);
        let files = paths.filter(|path| path.is_file());
        files.map(|path| Self::read(flag, path)).collect()
    }

    pub(super) fn error(&self, what: impl Display) -> PemError {
        PemError::Content(self.flag, self.path.clone(), what.to_string())
    }

    /// All sections of one kind.
    pub(super) fn sections<T: PemObject>(&self) -> Result<Vec<T>, PemError> {
        let sections: Result<_, _> = T::pem_slice_iter(&self.bytes).collect();
        sections.map_err(|error| self.error(error))
    }

    /// At least one certificate.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let found = Some(self.sections()?).filter(|found: &Vec<_>| !found.is_empty());
        found.ok_or_else(|| self.error(NO_CERTIFICATE))
    }

    /// This certificate chain with its private key.
    pub fn with_key(&self, key: &Self) -> Result<CertifiedKey, PemError> {
        let chain = self.certificates()?;
        let signer = any_supported_type(&key.private_key()?);
        let signer = signer.map_err(|error| key.error(format_args!("{error}: {KEY_TYPES}")))?;
        let leaf = parse(&chain[0]).map_err(|error| self.error(error))?;
        if signer.public_key().as_deref() != Some(leaf.public_key().raw) {
            let key = key.path.display();
            return Err(self.error(format_args!("cannot be used with the key in {key}")));
        }
        Ok(CertifiedKey::new(chain, signer))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, PemError> {
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|error| {
            if String::from_utf8_lossy(&self.bytes).contains("ENCRYPTED") {
                self.error("the key is encrypted; decrypt it with `openssl pkey`")
            } else {
                self.error(format_args!("no usable PEM private key: {error}"))
            }
        })
    }
}
