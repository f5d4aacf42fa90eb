//! Runs the examples of the manual, so that its pages cannot differ from what is tested.

use std::path::Path;

use standby_venv::Venv;
use tempfile::TempDir;
use tokio::process::Command;

use crate::database::Database;
use crate::error::{Error, Result};
use crate::paths::repository;

/// The first code block below a second-level heading, with `/tls` replaced by `tls`.
pub fn client_example(heading: &str, tls: &Path) -> Result<String> {
    let example = example("clients.md", heading)?;
    Ok(example.replace("/tls/", &format!("{}/", tls.display())))
}

/// The first code block below a second-level heading of a page in `docs`.
pub fn example(file: &str, heading: &str) -> Result<String> {
    let path = repository().join("docs").join(file);
    let page = std::fs::read_to_string(&path).map_err(Error::file("read", &path))?;
    let example = code_below(&page, heading).map(str::to_owned);
    example
        .ok_or_else(|| Error::Unexpected(format!("docs/{file} has no code below `## {heading}`")))
}

fn code_below<'a>(page: &'a str, heading: &str) -> Option<&'a str> {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n"))?;
    let section = rest.split("\n## ").next()?;
    let (_language, code) = section.split("```").nth(1)?.split_once('\n')?;
    Some(code)
}

/// The environment with the page's Python clients and Patroni. Installs it on first use.
pub fn python_clients() -> Result<Venv> {
    let requirements = include_str!("../etcd/clients/requirements.txt");
    Venv::get("etcd-clients", requirements)
        .map_err(|error| Error::Machine(format!("Python packages: {error}")))
}

/// What an application's pod has, for a program on the test machine: the client certificate, and the
/// name of the read-write Service.
pub struct Application {
    directory: TempDir,
}

impl Application {
    /// Writes the client certificate of `db` and a hosts file to a temporary directory.
    pub async fn new(db: &Database<'_>) -> Result<Self> {
        let target = db.target().await?;
        let url: Option<http::Uri> = target.endpoints[0].parse().ok();
        let (Some(address), Some(tls)) = (url.as_ref().and_then(http::Uri::host), &target.tls)
        else {
            return Err(Error::Unexpected(format!(
                "{:?} is not a TLS endpoint",
                target.endpoints
            )));
        };
        let hosts = format!("127.0.0.1 localhost\n{address} {}-rw\n", db.name);
        let directory = TempDir::new().map_err(Error::file("create", std::env::temp_dir()))?;
        for (name, text) in [
            ("ca.crt", &tls.authority),
            ("tls.crt", &tls.certificate),
            ("tls.key", &tls.key),
            ("hosts", &hosts),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, text).map_err(Error::file("write", &path))?;
        }
        Ok(Self { directory })
    }

    /// The directory with the certificates. The test may add its own files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Runs `program` in a mount namespace in which `/etc/hosts` names the Service.
    pub fn command(&self, program: &Path) -> Command {
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", script])
            .arg(self.directory().join("hosts"))
            .arg(program)
            .kill_on_drop(true);
        for proxy in ["HTTPS_PROXY", "https_proxy"] {
            command.env_remove(proxy);
        }
        command
    }
}
