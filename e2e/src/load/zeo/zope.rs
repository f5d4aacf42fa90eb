//! A Zope site on a `StandbyCluster`, and a browser to view and edit its front page.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Child;

use super::python::{Python, spawn_logged};
use crate::command::{output, poll_until};
use crate::database::Database;
use crate::error::{Error, Result, ensure};
use crate::kubernetes::tail;
use crate::limits::ZOPE_TIMEOUT;

/// Zope's default, in the clients' network namespace.
const ADDRESS: &str = "127.0.0.1:8080";
const LOGIN: &str = "admin:only-for-this-test";
/// Lays the directory `$0` over `/etc`, as a pod's mounts would, and executes the arguments.
const WITH_POD_FILES: &str = r#"mount -t overlay -o "lowerdir=$0:/etc" overlay /etc && exec "$@""#;

/// A Zope instance. Dropping it kills its process.
pub struct ZopeSite {
    python: Python,
    directory: PathBuf,
    process: Option<Child>,
}

impl ZopeSite {
    /// Creates an instance whose main database is the ZConfig section `storage`. Like a pod, it
    /// uses cluster DNS and finds the client Secret in `/etc/zeo/tls`.
    pub async fn create(db: &Database<'_>, storage: &str) -> Result<Self> {
        let python = Python::zope(db.cluster.layout)?;
        let directory = python.create_directory("zope")?;
        let mut create = python.program("mkwsgiinstance");
        create.arg("-d").arg(&directory).args(["-u", LOGIN]);
        output(create, ZOPE_TIMEOUT).await?;

        let home = directory.display();
        let zope =
            format!("instancehome {home}\n<zodb_db main>\nmount-point /\n{storage}\n</zodb_db>\n");
        let resolver = format!(
            "nameserver {}\nsearch {}.svc.cluster.local svc.cluster.local cluster.local\n\
             options ndots:5\n",
            db.cluster.layout.dns_address(),
            db.namespace
        );
        let tls = db.target().await?.tls;
        let tls = tls.ok_or_else(|| Error::Unexpected("the cluster has no TLS".to_owned()))?;
        for (name, text) in [
            ("etc/zope.conf", &zope),
            ("pod/resolv.conf", &resolver),
            ("pod/zeo/tls/ca.crt", &tls.authority),
            ("pod/zeo/tls/tls.crt", &tls.certificate),
            ("pod/zeo/tls/tls.key", &tls.key),
        ] {
            write(&directory.join(name), text)?;
        }
        Ok(Self {
            python,
            directory,
            process: None,
        })
    }

    /// Starts Zope with empty caches, after killing a running one.
    pub async fn start(&mut self) -> Result<()> {
        if let Some(mut running) = self.process.take() {
            running.kill().await.map_err(Error::file("kill", "Zope"))?;
        }
        let log = self.log();
        std::fs::write(&log, "").map_err(Error::file("truncate", &log))?;
        let pod = self.directory.join("pod");
        let pod = pod.to_string_lossy();
        let wrapper = ["unshare", "--mount", "sh", "-c", WITH_POD_FILES, &pod];
        let mut command = self.python.wrapped_program(&wrapper, "runwsgi");
        command
            .arg("etc/zope.ini")
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        self.process = Some(spawn_logged(&mut command, &log)?);
        poll_until("Zope to serve", ZOPE_TIMEOUT, async || match tail(&log) {
            text if text.contains("Serving on") || text.contains("Traceback") => Ok(()),
            text => Err(text),
        })
        .await?;
        let text = tail(&log);
        ensure(text.contains("Serving on"), || text.clone())
    }

    /// The front page's heading, as the browser shows it.
    pub async fn heading(&self) -> Result<String> {
        self.browse(&[]).await
    }

    /// Edits the front page in the management interface, and returns its heading afterwards.
    pub async fn set_heading(&self, heading: &str) -> Result<String> {
        self.browse(&["--login", LOGIN, "--set-heading", heading])
            .await
    }

    async fn browse(&self, arguments: &[&str]) -> Result<String> {
        let mut command = self.python.script("zope_browser.py");
        command.arg(ADDRESS).args(arguments);
        let heading = output(command, ZOPE_TIMEOUT).await.map_err(|error| {
            Error::Unexpected(format!("{error}\nZope's log:\n{}", tail(&self.log())))
        })?;
        Ok(heading.trim().to_owned())
    }

    fn log(&self) -> PathBuf {
        self.directory.join("zope.log")
    }
}

fn write(file: &Path, text: &str) -> Result<()> {
    let directory = file.with_file_name("");
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    std::fs::write(file, text).map_err(Error::file("write", file))
}
