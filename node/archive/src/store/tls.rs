//! Decides which certificates of a store are trusted.

use rustls::ClientConfig;
use standby_interface::tls::{Origin, PemFile, Roots, ServerVerifier};

use crate::error::{Error, Result};
use crate::files::Files;

/// Trusts the public roots, which are built in because the image has none, and the certificates in
/// the files of `--ca-dir`.
pub(super) fn config(ca_dir: Option<&Files>) -> Result<ClientConfig> {
    let mut roots = public_roots()?;
    let files = ca_dir.into_iter().flatten();
    let files = files.map(|(name, pem)| PemFile::new("--ca-dir", name.into(), pem));
    let added: Result<usize, _> = files.map(|file| roots.add_file(&file, Origin::User)).sum();
    if added.map_err(Error::configuration)? == 0 && ca_dir.is_some() {
        return Err(Error::configuration("--ca-dir holds no PEM certificate"));
    }
    let mut config = ServerVerifier::new(roots).into_config();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// A client's configuration that trusts only the certificates in `ca`, or else the public roots.
pub fn trusting(ca: Option<&PemFile>, origin: Origin) -> Result<ClientConfig> {
    let roots = match ca {
        Some(ca) => Roots::of(ca, origin).map_err(Error::configuration)?,
        None => public_roots()?,
    };
    Ok(ServerVerifier::new(roots).into_config())
}

fn public_roots() -> Result<Roots> {
    let mut roots = Roots::default();
    let added = roots.add(webpki_root_certs::TLS_SERVER_ROOT_CERTS, Origin::User);
    added.map(|_| roots).map_err(Error::configuration)
}
