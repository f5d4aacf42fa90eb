//! Runs the `kubectl-standby` plugin against the local Kubernetes, as a user would.

use std::path::PathBuf;

use serde::de::DeserializeOwned;
use tokio::process::Command;

use crate::cargo::Profile;
use crate::cluster::Cluster;
use crate::command::{ended, shown};
use crate::error::{Error, Result};
use crate::limits::PLUGIN_TIMEOUT;

/// The name of the binary.
pub const BINARY: &str = "kubectl-standby";

/// The plugin, configured for one local Kubernetes.
pub struct Plugin {
    binary: PathBuf,
    kubeconfig: PathBuf,
}

/// The result of a plugin command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The exit code.
    pub code: i32,
    /// Standard output.
    pub printed: String,
    /// Standard error.
    pub said: String,
}

impl Plugin {
    /// Finds the plugin that was compiled together with the images.
    pub fn of(cluster: &Cluster) -> Result<Self> {
        let binary = Profile::Fast.binary(BINARY);
        if !binary.exists() {
            let text = format!(
                "{} is missing: `cargo xtask demo` compiles it",
                binary.display()
            );
            return Err(Error::Wrong(text));
        }
        Ok(Self {
            binary,
            kubeconfig: cluster.layout.kubeconfig(),
        })
    }

    /// Runs a command and returns its result, whatever the exit code.
    pub async fn run(&self, arguments: &[&str]) -> Result<Ended> {
        let mut command = self.command(arguments);
        let done = ended(&mut command, PLUGIN_TIMEOUT).await?;
        let code = done.status.code().ok_or_else(|| Error::Failed {
            command: shown(&command),
            status: done.status.to_string(),
            stderr: String::from_utf8_lossy(&done.stderr).into_owned(),
        })?;
        Ok(Ended {
            code,
            printed: String::from_utf8_lossy(&done.stdout).into_owned(),
            said: String::from_utf8_lossy(&done.stderr).into_owned(),
        })
    }

    /// Runs a command and returns its standard output. A non-zero exit code is an error.
    pub async fn text(&self, arguments: &[&str]) -> Result<String> {
        let ended = self.run(arguments).await?;
        if ended.code == 0 {
            return Ok(ended.printed);
        }
        Err(Error::Failed {
            command: shown(&self.command(arguments)),
            status: format!("exit code {}", ended.code),
            stderr: format!("{}{}", ended.printed, ended.said),
        })
    }

    /// Runs a command with `-o json` and parses the output.
    pub async fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T> {
        let text = self.text(&[arguments, &["-o", "json"]].concat()).await?;
        Ok(serde_json::from_str(&text)?)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .env("KUBECONFIG", &self.kubeconfig)
            // Bypass any proxy configured on this machine.
            .env_remove("HTTPS_PROXY")
            .env_remove("https_proxy");
        command
    }
}
