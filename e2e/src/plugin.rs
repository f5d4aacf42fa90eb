//! Runs the `kubectl-standby` plugin against the local Kubernetes, as a user would.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use tokio::process::Command;

use crate::cargo::Profile;
use crate::cluster::Cluster;
use crate::command::{display, run_unchecked};
use crate::error::{Error, Result};
use crate::limits::PLUGIN_TIMEOUT;

/// The name of the binary.
pub const BINARY: &str = "kubectl-standby";

/// The plugin, configured for one local Kubernetes.
pub struct Plugin {
    binary: PathBuf,
    kubeconfig: PathBuf,
    /// The directory with `kubectl`, which `import` and `export` run.
    tools: PathBuf,
}

/// The result of a plugin command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// The exit code.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Plugin {
    /// Finds the plugin that was compiled together with the images.
    pub fn of(cluster: &Cluster) -> Result<Self> {
        Self::built_with(cluster, Profile::for_tests())
    }

    /// Like [`Plugin::of`], for the images of `profile`.
    pub fn built_with(cluster: &Cluster, profile: Profile) -> Result<Self> {
        let binary = profile.binary(BINARY);
        if !binary.exists() {
            let text = format!(
                "{} is missing: it is compiled together with the tests' images",
                binary.display()
            );
            return Err(Error::Unexpected(text));
        }
        Ok(Self {
            binary,
            kubeconfig: cluster.layout.kubeconfig(),
            tools: cluster.layout.bin(),
        })
    }

    /// Runs a command and returns its result, whatever the exit code.
    pub async fn run(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = self.command(arguments);
        let output = run_unchecked(&mut command, PLUGIN_TIMEOUT).await?;
        let code = output.status.code().ok_or_else(|| Error::Failed {
            command: display(&command),
            status: output.status.to_string(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })?;
        Ok(Output {
            code,
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Runs a command and returns its standard output. A non-zero exit code is an error.
    pub async fn text(&self, arguments: &[&str]) -> Result<String> {
        let run_unchecked = self.run(arguments).await?;
        if run_unchecked.code == 0 {
            return Ok(run_unchecked.stdout);
        }
        Err(Error::Failed {
            command: display(&self.command(arguments)),
            status: format!("exit code {}", run_unchecked.code),
            stderr: format!("{}{}", run_unchecked.stdout, run_unchecked.stderr),
        })
    }

    /// Runs a command with `-o json` and parses the output.
    pub async fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T> {
        let text = self.text(&[arguments, &["-o", "json"]].concat()).await?;
        Ok(serde_json::from_str(&text)?)
    }

    /// The plugin's executable.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// A command of the plugin, for one that keeps running.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("PATH", &self.tools)
            // The plugin must not use this proxy, at which nothing listens.
            .env("HTTPS_PROXY", "http://127.0.0.1:1")
            .env("NO_PROXY", "10.0.0.0/8");
        command
    }
}
