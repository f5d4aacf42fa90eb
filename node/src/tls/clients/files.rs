//! The contents of the client ports' TLS files.

use std::path::{Path, PathBuf};

use standby_interface::tls::{PemError, PemFile};

use crate::config::ClientTlsOptions;

/// All files, as they were at one time.
#[derive(PartialEq, Eq)]
pub(super) struct Files {
    pub cluster_pair: Option<(PemFile, PemFile)>,
    pub user_pair: Option<(PemFile, PemFile)>,
    pub cluster_ca: Option<PemFile>,
    pub user_ca: Option<PemFile>,
    pub crl: Option<PemFile>,
}

impl Files {
    pub(super) fn read(
        options: &ClientTlsOptions,
        cluster_dir: Option<&Path>,
    ) -> Result<Self, PemError> {
        let read =
            |flag, path: Option<PathBuf>| path.map(|path| PemFile::read(flag, path)).transpose();
        let cluster = |name: &str| read("--tls-dir", cluster_dir.map(|dir| dir.join(name)));
        let certificate = read("--cert-file", options.cert_file.clone())?;
        Ok(Self {
            cluster_pair: cluster("tls.crt")?.zip(cluster("tls.key")?),
            user_pair: certificate.zip(read("--key-file", options.key_file.clone())?),
            cluster_ca: cluster("ca.crt")?,
            user_ca: read("--trusted-ca-file", options.trusted_ca_file.clone())?,
            crl: read("--client-crl-file", options.client_crl_file.clone())?,
        })
    }
}
