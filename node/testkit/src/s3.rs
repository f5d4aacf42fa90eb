//! A real S3 server: versitygw, which checks signatures and stores objects as files. Its clients
//! always get static keys and an explicit endpoint, so none asks a cloud's metadata service.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::anyhow;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::{Certificates, POLLING, free_port};

/// The ID of the server's only key.
pub const ACCESS_KEY: &str = "standby-test";
/// The secret of that key.
pub const SECRET_KEY: &str = "standby-test-secret";
/// The bucket that the server starts with.
pub const BUCKET: &str = "backups";
/// The server's region.
pub const REGION: &str = "us-east-1";

/// A running server, which is killed on drop.
pub struct S3Process {
    child: Option<Child>,
    program: PathBuf,
    address: SocketAddr,
    dir: TempDir,
    /// The flags that enable TLS.
    tls: Vec<String>,
}

impl S3Process {
    /// Starts `program` on a free port of `ip`, with its objects under `parent`.
    pub async fn start(program: &Path, ip: IpAddr, parent: &Path) -> anyhow::Result<Self> {
        let mut server = Self {
            child: None,
            program: program.to_owned(),
            address: SocketAddr::new(ip, free_port()?),
            dir: tempfile::tempdir_in(parent)?,
            tls: Vec::new(),
        };
        let credentials = server.credentials_dir();
        fs::create_dir_all(server.bucket_dir())?;
        fs::create_dir(&credentials)?;
        fs::write(credentials.join("AWS_ACCESS_KEY_ID"), ACCESS_KEY)?;
        fs::write(credentials.join("AWS_SECRET_ACCESS_KEY"), SECRET_KEY)?;
        server.restart().await?;
        Ok(server)
    }

    /// The server's URL.
    #[must_use]
    pub fn endpoint(&self) -> String {
        let scheme = if self.tls.is_empty() { "http" } else { "https" };
        format!("{scheme}://{}", self.address)
    }

    /// Restarts the server with TLS. Returns a directory for `--ca-dir`.
    pub async fn enable_tls(&mut self) -> anyhow::Result<PathBuf> {
        let tls = self.dir.path().join("tls");
        let ca = self.dir.path().join("ca");
        Certificates::make()?.for_server(&self.address.ip().to_string(), &tls)?;
        fs::create_dir(&ca)?;
        fs::rename(tls.join("ca.crt"), ca.join("ca.crt"))?;
        let tls = tls.display();
        self.tls = vec![
            format!("--cert={tls}/tls.crt"),
            format!("--key={tls}/tls.key"),
        ];
        self.restart().await.map(|()| ca)
    }

    /// The directory in which each object of [`BUCKET`] is a file.
    #[must_use]
    pub fn bucket_dir(&self) -> PathBuf {
        self.dir.path().join("buckets").join(BUCKET)
    }

    /// A directory for `--credentials-dir`.
    #[must_use]
    pub fn credentials_dir(&self) -> PathBuf {
        self.dir.path().join("credentials")
    }

    /// The flags that name `url` on this server.
    #[must_use]
    pub fn flags(&self, url: &str) -> Vec<String> {
        vec![
            format!("--url={url}"),
            format!("--endpoint={}", self.endpoint()),
            format!("--credentials-dir={}", self.credentials_dir().display()),
        ]
    }

    /// Kills the server. Its objects stay.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Starts the server again, on the same port.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.stop().await?;
        let log = self.dir.path().join("log");
        let child = Command::new(&self.program)
            .args([
                "--port",
                &self.address.to_string(),
                "--quiet",
                "--keep-alive",
            ])
            .args([
                "--access", ACCESS_KEY, "--secret", SECRET_KEY, "--region", REGION,
            ])
            .args(&self.tls)
            .arg("posix")
            .arg(self.dir.path().join("buckets"))
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .kill_on_drop(true)
            .spawn()?;
        self.child = Some(child);
        let address = self.address;
        let what = format!("the S3 server to open {address}");
        let opened = POLLING.until(&what, async || TcpStream::connect(address).await.is_ok());
        opened.await.map_err(|error| {
            let log = fs::read_to_string(log).unwrap_or_default();
            anyhow!("{error}; its log: {log}")
        })
    }
}
