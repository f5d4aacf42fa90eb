//! The self-signed certificate of `--auto-tls`. It is kept where etcd keeps it, so that clients can
//! trust it across restarts.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use standby_interface::ListenAddress;
use tempfile::NamedTempFile;

use crate::config::Config;

/// Creates the certificate and its key unless both exist, and returns their paths.
pub(super) fn ensure(config: &Config) -> anyhow::Result<(PathBuf, PathBuf)> {
    let dir = config.data_dir.join("fixtures/client");
    let certificate = dir.join("cert.pem");
    let key = dir.join("key.pem");
    if certificate.exists() && key.exists() {
        return Ok((certificate, key));
    }
    let mut names = ["localhost", "127.0.0.1", "::1"]
        .map(str::to_owned)
        .to_vec();
    if let ListenAddress::Tcp(address) = config.client_address()
        && !address.ip().is_unspecified()
        && !names.contains(&address.ip().to_string())
    {
        names.push(address.ip().to_string());
    }
    // rcgen would choose P-384, whose handshakes are slower.
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let signed = rcgen::CertificateParams::new(names)?.self_signed(&pair)?;
    for (path, text) in [(&key, pair.serialize_pem()), (&certificate, signed.pem())] {
        write(&dir, path, &text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok((certificate, key))
}

/// Writes a whole file that only its owner can read.
fn write(dir: &Path, path: &Path, text: &str) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}
