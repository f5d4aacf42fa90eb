//! Installs and starts other vendors' servers: on loopback, with static keys, and without update
//! checks or telemetry.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpConnector as _, ReqwestConnector};
use standby_testkit::free_port;
use standby_testkit::s3::{ACCESS_KEY, BUCKET, REGION, SECRET_KEY};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::mock::bucket_with;
use crate::backup::bucket::{Bucket, eventually};

const MINIO: &str = "minio-server==2025.01.20.14.49.07";
const AZURITE: [(&str, &str); 2] = [
    (
        "package.json",
        include_str!("../../../azurite/package.json"),
    ),
    (
        "package-lock.json",
        include_str!("../../../azurite/package-lock.json"),
    ),
];
const ACCOUNT: &str = "standby";
const ACCOUNT_KEY: &str = "c3RhbmRieS10ZXN0";
const INSTALL_TIMEOUT: Duration = Duration::from_mins(15);

/// Runs `command` in a directory of the cache that holds `files`, unless it has succeeded before.
async fn install(name: &str, files: &[(&str, &str)], command: &str) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    (files, command).hash(&mut hasher);
    let dir =
        standby_venv::cache_directory().join(format!("stores/{name}-{:016x}", hasher.finish()));
    fs::create_dir_all(&dir).expect("create");
    let lock = File::create(dir.with_extension("lock")).expect("create");
    lock.lock().expect("lock");
    if dir.join("installed").exists() {
        return dir;
    }
    fs::remove_dir_all(&dir).expect("remove an interrupted installation");
    fs::create_dir(&dir).expect("create");
    for (name, text) in files {
        fs::write(dir.join(name), text).expect("write");
    }
    let (program, arguments) = command.split_once(' ').expect("arguments");
    let mut run = Command::new(program);
    run.args(arguments.split(' '))
        .current_dir(&dir)
        .kill_on_drop(true);
    let output = tokio::time::timeout(INSTALL_TIMEOUT, run.output()).await;
    let output = output.expect("the installation ends in time");
    let output =
        output.unwrap_or_else(|error| panic!("{name} needs {program} on the PATH: {error}"));
    assert!(output.status.success(), "{command}: {output:?}");
    fs::write(dir.join("installed"), "").expect("write");
    dir
}

#[derive(Clone, Copy)]
pub enum Vendor {
    Minio,
    Azurite,
}

async fn minio(port: u16) -> Command {
    let create = "micromamba create --yes --prefix ./env --override-channels --channel conda-forge";
    let dir = install("minio", &[], &format!("{create} {MINIO}")).await;
    let mut command = Command::new(dir.join("env/bin/minio"));
    command.args([
        "server",
        "--quiet",
        &format!("--address=127.0.0.1:{port}"),
        "data",
    ]);
    command.env_clear().envs([
        ("MINIO_ROOT_USER", ACCESS_KEY),
        ("MINIO_ROOT_PASSWORD", SECRET_KEY),
        ("MINIO_DOMAIN", "localhost"),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
        ("MINIO_CALLHOME_ENABLE", "off"),
    ]);
    command
}

async fn azurite(port: u16) -> Command {
    let npm = "npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier";
    let dir = install("azurite", &AZURITE, npm).await;
    let mut command = Command::new(dir.join("node_modules/.bin/azurite-blob"));
    command.args(["--disableTelemetry", "--silent", "--inMemoryPersistence"]);
    command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()]);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{ACCOUNT_KEY}"));
    command
}

/// A running server, which is killed on drop.
pub struct Server {
    vendor: Vendor,
    endpoint: String,
    _child: Child,
    _dir: TempDir,
}

impl Server {
    /// Starts a server without a bucket.
    pub async fn start(vendor: Vendor) -> Self {
        let port = free_port().expect("a port");
        let dir = TempDir::new().expect("create");
        let (mut command, endpoint, buckets) = match vendor {
            Vendor::Minio => (minio(port).await, format!("http://localhost:{port}"), ""),
            Vendor::Azurite => (
                azurite(port).await,
                format!("http://127.0.0.1:{port}/{ACCOUNT}"),
                "?comp=list",
            ),
        };
        command
            .current_dir(&dir)
            .env("HOME", dir.path())
            .stdout(Stdio::null());
        let server = Self {
            vendor,
            endpoint,
            _child: command.kill_on_drop(true).spawn().expect("start"),
            _dir: dir,
        };
        eventually("the server", async || {
            server.send("GET", buckets, "").await.ok()
        })
        .await;
        server
    }

    /// The flags for the bucket, and the file that holds the secret key.
    pub fn bucket(&self) -> (Bucket, PathBuf) {
        let (scheme, id, secret) = match self.vendor {
            Vendor::Minio => (
                "s3",
                ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
                ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ),
            Vendor::Azurite => (
                "az",
                ("AZURE_STORAGE_ACCOUNT", ACCOUNT),
                ("AZURE_STORAGE_KEY", ACCOUNT_KEY),
            ),
        };
        let bucket = bucket_with(scheme, &self.endpoint, &[id, secret]);
        let file = bucket.scratch("credentials").join(secret.0);
        (bucket, file)
    }

    /// Creates the bucket, with versioning if the server has it.
    pub async fn create_bucket(&self) {
        let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let requests = match self.vendor {
            Vendor::Minio => vec![("", ""), ("?versioning=", enable)],
            Vendor::Azurite => vec![("?restype=container", "")],
        };
        for (query, body) in requests {
            self.send("PUT", &format!("{BUCKET}{query}"), body)
                .await
                .expect("created");
        }
    }

    /// The keys of the current objects, read without the archive's code.
    pub async fn keys(&self) -> Vec<String> {
        let (query, tag) = match self.vendor {
            Vendor::Minio => ("list-type=2", "<Key>"),
            Vendor::Azurite => ("restype=container&comp=list", "<Name>"),
        };
        let listing = self.send("GET", &format!("{BUCKET}?{query}"), "").await;
        let listing = listing.expect("listed");
        let keys = listing
            .split(tag)
            .skip(1)
            .filter_map(|element| element.split_once('<'));
        keys.map(|(key, _)| key.to_owned()).collect()
    }

    /// Sends a signed request, and returns the body of a successful response.
    pub async fn send(&self, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(format!("{}/{path}", self.endpoint))
            .header("content-length", body.len())
            .header("x-ms-blob-type", "BlockBlob")
            .body(body.to_owned().into())?;
        match self.vendor {
            Vendor::Minio => {
                let key = AwsCredential {
                    key_id: ACCESS_KEY.to_owned(),
                    secret_key: SECRET_KEY.to_owned(),
                    token: None,
                };
                AwsAuthorizer::new(&key, "s3", REGION).try_authorize(&mut request, None)?;
            }
            Vendor::Azurite => {
                let key = AzureCredential::AccessKey(AzureAccessKey::try_new(ACCOUNT_KEY)?);
                AzureAuthorizer::new(&key, ACCOUNT).try_authorize(&mut request)?;
            }
        }
        let options = object_store::ClientOptions::new().with_allow_http(true);
        let client =
            ReqwestConnector::default().connect(&options.with_no_system_certificates(true))?;
        let (head, body) = client.execute(request).await?.into_parts();
        let body = String::from_utf8(body.bytes().await?.into())?;
        anyhow::ensure!(head.status.is_success(), "{}: {body}", head.status);
        Ok(body)
    }
}
