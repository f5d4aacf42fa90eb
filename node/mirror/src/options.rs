//! The flags that name the source, and its credentials.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use http::Uri;
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use standby_archive::files::{Files, read_dir};
use standby_archive::{Error, Result, trusting};
use standby_etcd::pb::etcdserverpb::AuthenticateRequest;
use standby_interface::tls::{Origin, PemFile};

use crate::limits::ADDRESSES_MAX;

const FLAG: &str = "--etcd-credentials-dir";
const FILES: [&str; 5] = ["ca.crt", "tls.crt", "tls.key", "username", "password"];

/// The flags that name a running etcd.
#[derive(Clone, Debug, Args)]
pub struct SourceOptions {
    /// The client URLs of a running etcd, kine or Standby cluster, separated by commas.
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    etcd_endpoints: Vec<String>,

    /// Directory with any of ca.crt, tls.crt, tls.key, username and password, for --etcd-endpoints.
    /// The user needs the root role, and is root by default.
    #[arg(long, value_name = "DIR", requires = "etcd_endpoints")]
    etcd_credentials_dir: Option<PathBuf>,
}

/// One client URL.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub uri: Uri,
    pub host: String,
    pub port: u16,
    pub has_tls: bool,
}

pub(crate) struct Credentials {
    pub tls: Arc<ClientConfig>,
    pub login: Option<AuthenticateRequest>,
}

impl Endpoint {
    fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.trim().parse().ok()?;
        let scheme = uri
            .scheme_str()
            .filter(|scheme| ["http", "https"].contains(scheme))?;
        let is_plain = uri.path() == "/" && !text.contains(['@', '?', '#']);
        Some(Self {
            has_tls: scheme == "https",
            host: uri.host()?.trim_matches(['[', ']']).to_owned(),
            port: uri.port_u16()?,
            uri,
        })
        .filter(|endpoint| is_plain && !endpoint.host.is_empty())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.uri.to_string().trim_end_matches('/'))
    }
}

impl SourceOptions {
    pub(crate) fn single(url: String, credentials_dir: Option<PathBuf>) -> Self {
        Self {
            etcd_endpoints: vec![url],
            etcd_credentials_dir: credentials_dir,
        }
    }

    /// Whether a source is named.
    #[must_use]
    pub fn is_given(&self) -> bool {
        !self.etcd_endpoints.is_empty()
    }

    /// Clap does not check these, so that the error reaches the operator.
    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>> {
        let invalid = |what| Error::configuration(format!("--etcd-endpoints {what}"));
        if self.etcd_endpoints.len() > ADDRESSES_MAX {
            return Err(invalid(format!("may have at most {ADDRESSES_MAX} URLs")));
        }
        if self.etcd_endpoints.iter().any(|text| text.contains('@')) {
            return Err(invalid(format!("must not hold credentials; use {FLAG}")));
        }
        let parse = |text: &String| {
            let expected = "http://HOST:PORT or https://HOST:PORT";
            Endpoint::parse(text)
                .ok_or_else(|| invalid(format!("has {text:?}, but takes {expected}")))
        };
        self.etcd_endpoints.iter().map(parse).collect()
    }

    fn files(&self) -> Result<Files> {
        let Some(dir) = &self.etcd_credentials_dir else {
            return Ok(Files::new());
        };
        let files = read_dir(FLAG, dir)?;
        if !FILES.iter().any(|name| files.contains_key(*name)) {
            return Err(Error::configuration(format!(
                "{FLAG} has none of {}; in Kubernetes, the Secret may be missing",
                FILES.join(", ")
            )));
        }
        Ok(files)
    }

    /// Reads the files, which may have been rotated since the last call.
    pub(crate) fn credentials(&self) -> Result<Credentials> {
        let files = self.files()?;
        let invalid = |what: &str| Error::configuration(format!("{FLAG}: {what}"));
        let pem = |name: &str| Some(PemFile::new(FLAG, name.into(), files.get(name)?));
        let text = |name: &str| {
            let text = files.get(name).cloned().map(String::from_utf8).transpose();
            text.map_err(|_| invalid(&format!("{name} must be UTF-8 text")))
        };
        let mut tls = trusting(pem("ca.crt").as_ref(), Origin::User)?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        match (pem("tls.crt"), pem("tls.key")) {
            (Some(chain), Some(key)) => {
                let identity = chain.with_key(&key).map_err(Error::configuration)?;
                tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
            }
            (None, None) => {}
            _ => return Err(invalid("tls.crt and tls.key must be given together")),
        }
        let login = match (text("username")?, text("password")?) {
            (Some(_), None) => return Err(invalid("username needs a password")),
            (name, password) => password.map(|password| AuthenticateRequest {
                name: name.unwrap_or_else(|| "root".to_owned()),
                password,
            }),
        };
        Ok(Credentials {
            tls: Arc::new(tls),
            login,
        })
    }

    /// The same endpoints without credentials.
    pub(crate) fn anonymous(&self) -> Self {
        Self {
            etcd_endpoints: self.etcd_endpoints.clone(),
            etcd_credentials_dir: None,
        }
    }

    /// The command that makes the source writable, in a directory with the credentials' files.
    pub(crate) fn thaw_command(&self) -> String {
        let files = self.files().unwrap_or_default();
        let user = files
            .get("username")
            .map_or("root".into(), |name| String::from_utf8_lossy(name));
        let flags = [
            ("ca.crt", " --cacert=ca.crt".to_owned()),
            ("tls.crt", " --cert=tls.crt --key=tls.key".to_owned()),
            ("password", format!(" --user={}", quoted(&user))),
        ];
        let flags: String = flags
            .into_iter()
            .filter_map(|(file, flag)| files.contains_key(file).then_some(flag))
            .collect();
        format!(
            "etcdctl --endpoints={}{flags} alarm disarm",
            quoted(&self.etcd_endpoints.join(","))
        )
    }
}

/// Quotes a word for a POSIX shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
