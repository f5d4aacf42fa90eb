//! Reads what a client needs to verify the server and to authenticate.

use std::collections::BTreeMap;
use std::path::Path;

use standby_api::{Client, Interface, StandbyCluster};
use standby_diagnosis::client::Login;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use crate::client::{ApiClient, SecretData};
use crate::cluster::full_name;
use crate::error::{Error, Result};

pub(super) const CA: &str = "ca.crt";
pub(super) const CERTIFICATE: &str = "tls.crt";
pub(super) const KEY: &str = "tls.key";
pub(super) const PASSWORD: &str = "root-password";

/// Every node certificate that the operator issues has this address.
const LOOPBACK: &str = "127.0.0.1";

pub(super) struct Credentials {
    /// The files to write, by name.
    pub files: BTreeMap<&'static str, Vec<u8>>,
    /// A name for which the server's certificate is valid.
    pub server_name: String,
    /// What is left for the user to do.
    pub notes: Vec<String>,
}

impl Credentials {
    pub async fn read(api: &ApiClient, cluster: &StandbyCluster, as_root: bool) -> Result<Self> {
        let mut all = Self {
            files: BTreeMap::new(),
            server_name: LOOPBACK.to_owned(),
            notes: Vec::new(),
        };
        let tls = &cluster.spec.tls;
        let is_zeo = cluster.spec.interface == Interface::Zeo;
        if tls.client != Client::Disabled {
            let secret = api.client_secret(cluster).await?;
            // ZConfig requires a certificate even if the server asks for none.
            let identity = (tls.client == Client::Mutual || is_zeo).then_some([CERTIFICATE, KEY]);
            for name in identity.into_iter().flatten().chain([CA]) {
                all.files.insert(name, secret.get(name)?.to_vec());
            }
        }
        if let Some(server) = &tls.server_secret {
            all.trust(&api.secret(cluster, &server.name).await?)?;
        }
        if !is_zeo && !is_loopback(&all.server_name) {
            all.notes.push(format!(
                "the certificate of spec.tls.serverSecret does not name localhost, and etcdctl \
                 verifies the name that it dials: add localhost to the certificate, or the line \
                 \"{LOOPBACK} {}\" to /etc/hosts",
                all.server_name
            ));
        }
        match (cluster.spec.etcd.auth.as_ref(), as_root) {
            (Some(_), true) => {
                let password = root_password(api, cluster).await?;
                all.files
                    .extend(password.map(|password| (PASSWORD, password.into())));
            }
            (Some(_), false) => {
                let note = "authentication is enabled: set ETCDCTL_USER, or connect with --root";
                all.notes.push(note.to_owned());
            }
            (None, true) => {
                let name = full_name(cluster);
                return Err(Error::Usage(format!(
                    "--root needs spec.etcd.auth, which {name} does not set"
                )));
            }
            (None, false) => {}
        }
        Ok(all)
    }

    /// Trusts the user's server certificate instead of the operator's.
    fn trust(&mut self, secret: &SecretData) -> Result<()> {
        let chain = secret.get(CERTIFICATE)?;
        let problem = || format!("{CERTIFICATE} is not a certificate for a DNS name or {LOOPBACK}");
        self.server_name = server_name(chain).ok_or_else(|| secret.invalid(problem()))?;
        let authority = secret.get(CA).unwrap_or_else(|_| {
            self.notes.push(format!(
                "spec.tls.serverSecret has no {CA}, so that file holds the server's own chain; \
                 append the root CA if your client requires it"
            ));
            chain
        });
        self.files.insert(CA, authority.to_vec());
        Ok(())
    }
}

/// The etcd user of `--user` and `--password-file`, or else root if `spec.etcd.auth` is set.
pub(crate) async fn login(
    api: &ApiClient,
    cluster: &StandbyCluster,
    user: Option<&str>,
    password_file: Option<&Path>,
) -> Result<Option<Login>> {
    let password = match password_file {
        Some(path) => {
            let contents = std::fs::read(path).map_err(|source| Error::Local {
                what: format!("read {}", path.display()),
                flag: "--password-file",
                source,
            })?;
            Some(password_in(&contents, "--password-file")?)
        }
        None => root_password(api, cluster).await?,
    };
    let user = user.unwrap_or("root").to_owned();
    Ok(password.map(|password| Login { user, password }))
}

/// The password of `spec.etcd.auth`, if that is set.
async fn root_password(api: &ApiClient, cluster: &StandbyCluster) -> Result<Option<String>> {
    let Some(auth) = &cluster.spec.etcd.auth else {
        return Ok(None);
    };
    let source = &auth.root_password_secret;
    let secret = api.secret(cluster, &source.name).await?;
    password_in(secret.get(&source.key)?, "the root password").map(Some)
}

fn password_in(file: &[u8], name: &str) -> Result<String> {
    standby_core::input::password(file).map_err(|why| Error::Usage(format!("{name} {why}")))
}

fn is_loopback(name: &str) -> bool {
    name == LOOPBACK || name == "localhost"
}

/// A name of the first certificate in `chain`, preferably one that leads to this machine. A name
/// with a dot comes next, because a pod's bare name gets the operator's certificate.
fn server_name(chain: &[u8]) -> Option<String> {
    let (_, pem) = parse_x509_pem(chain).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let extension = certificate.subject_alternative_name().ok()??;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    (extension.value.general_names.iter())
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.replace('*', "primary")),
            GeneralName::IPAddress([127, 0, 0, 1]) => Some(LOOPBACK.to_owned()),
            _ => None,
        })
        .filter(|name| name.chars().all(is_allowed))
        .min_by_key(|name| (!is_loopback(name), !name.contains('.')))
}
