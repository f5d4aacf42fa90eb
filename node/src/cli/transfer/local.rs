//! Serves a data directory inside this process, on a private Unix socket. A transfer thus uses the
//! same code, checks and directory lock as a running node.

use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::{CommandFactory as _, FromArgMatches as _};
use standby_zeo_transfer::{Client, ClientError, ClientOptions};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::Database;
use crate::config::Config;
use crate::limits::{LOCAL_CONNECT_POLL_MS, LOCAL_GREETINGS_MAX};
use crate::run;

pub(super) struct LocalNode {
    socket: PathBuf,
    _socket_directory: TempDir,
    stop: CancellationToken,
    thread: JoinHandle<anyhow::Result<()>>,
    served: bool,
}

/// Refuses a mistyped directory, in which a node would create an empty database.
pub(super) fn check_exists(data_dir: &Path) -> anyhow::Result<()> {
    let exists = data_dir.join(standby_store::volume::IDENTITY_FILE).exists();
    ensure!(
        exists,
        "--data-dir {} holds no database",
        data_dir.display()
    );
    Ok(())
}

/// The node's configuration. Most of the environment is ignored: it may enable TLS or further ports.
fn config(database: &Database, socket: &Path) -> Result<Config, clap::Error> {
    let fixed = [
        "standby-node",
        "--standalone",
        "--interface=zeo",
        "--log-level=warn",
    ];
    let given = [
        ("--client-listen=", Some(socket.as_os_str())),
        (
            "--data-dir=",
            database.data_dir.as_deref().map(Path::as_os_str),
        ),
        (
            "--zeo-blob-dir=",
            database.zeo_blob_dir.as_deref().map(Path::as_os_str),
        ),
        ("--name=", database.name.as_ref().map(AsRef::as_ref)),
    ];
    let given = given
        .into_iter()
        .filter_map(|(flag, value)| Some(OsString::from_iter([flag.as_ref(), value?])));
    let command = Config::command().mut_args(|arg| match arg.get_id().as_str() {
        "allow_network_file_system" => arg,
        _ => arg.env(None),
    });
    let args = fixed.into_iter().map(OsString::from).chain(given);
    Config::from_arg_matches(&command.try_get_matches_from(args)?)
}

impl LocalNode {
    pub fn start(database: &Database) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .context("cannot create a directory for the socket; set TMPDIR")?;
        let socket = directory.path().join("zeo");
        let config = config(database, &socket)?;
        config.start_logging()?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = std::thread::Builder::new()
            .name("node".into())
            .spawn(move || run::run(&config, Some(stopped)))?;
        Ok(Self {
            socket,
            _socket_directory: directory,
            stop,
            thread,
            served: false,
        })
    }

    /// Waits for as long as the node is starting, which includes replaying its log.
    pub async fn connect(&mut self, options: &ClientOptions) -> Result<Client, ClientError> {
        let mut greetings = 0;
        loop {
            match Client::connect(self.socket.display(), options).await {
                Err(ClientError::Connect { .. }) if !self.thread.is_finished() => {}
                Err(ClientError::Greeting(_)) if greetings < LOCAL_GREETINGS_MAX => greetings += 1,
                result => {
                    self.served = true;
                    return result;
                }
            }
            tokio::time::sleep(Duration::from_millis(LOCAL_CONNECT_POLL_MS)).await;
        }
    }

    /// Stops the node. One that is still starting is abandoned, which is safe at any point.
    pub fn stop(self) -> anyhow::Result<()> {
        self.stop.cancel();
        if !self.served {
            return Ok(());
        }
        self.thread
            .join()
            .map_err(|_| anyhow!("the node panicked"))?
    }
}
