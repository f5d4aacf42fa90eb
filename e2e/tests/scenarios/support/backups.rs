//! What the tests of backups share: an S3 server, the manual's manifest, and the plugin.

use std::path::PathBuf;
use std::time::Duration;

use standby_api::backup::CONDITION_BACKED_UP;
use standby_api::reasons::BackupReason;
use standby_e2e::backups::{self, CONDITION_TIMEOUT};
pub use standby_e2e::backups::{KEY, wait_until_restorable};
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result};
use standby_e2e::plugin::Plugin;
use standby_e2e::s3::S3Server;

use crate::runner::TestEnv;

/// The timeout of a whole test.
pub const TIMEOUT: Duration = Duration::from_mins(12);

const SAMPLE: &str = include_str!("../../../../docs/samples/backup.yaml");

/// An S3 server on the control plane's address, which pods can reach.
pub struct Store {
    pub server: S3Server,
    pub directory: tempfile::TempDir,
}

impl Store {
    /// Starts the server, and creates the Secrets that the sample names.
    pub async fn start(env: &TestEnv) -> Result<Self> {
        let server = backups::start_store(&env.cluster, &env.namespace).await?;
        let directory = tempfile::tempdir().map_err(Error::file("create", "a directory"))?;
        Ok(Self { server, directory })
    }

    /// The manual's sample, pointed at this server. Tests delete the cluster, and give the manifest to
    /// older releases, so it lacks the fields that prevent that. It has the default resources, because
    /// several restored clusters must fit on the hosts.
    pub fn sample(&self) -> String {
        let (head, rest) = SAMPLE
            .split_once("  resources:\n")
            .expect("the sample sets resources");
        let (_, backup) = rest
            .split_once("  backup:\n")
            .expect("the backup's settings follow");
        let sample = format!("{head}  storage:\n    size: 1Gi\n  backup:\n{backup}");
        backups::with_store(&sample, &self.server)
            .replace("  deletionProtection: true\n", "")
            .replace("archiveInterval: 10s", "archiveInterval: 1s")
    }

    /// Like [`Self::sample`], with one node.
    pub fn small_sample(&self) -> String {
        let single = "instances: 1\n  durability: Available";
        self.sample().replace("instances: 3", single)
    }

    /// Saves a manifest, as its user would have kept it, and returns the file's path.
    pub fn save(&self, name: &str, manifest: &str) -> Result<String> {
        let path: PathBuf = self.directory.path().join(name);
        std::fs::write(&path, manifest).map_err(Error::file("write", &path))?;
        Ok(path.to_string_lossy().into_owned())
    }
}

/// Creates the Secrets that the sample names.
pub async fn create_secrets(env: &TestEnv) -> Result<()> {
    backups::create_secrets(&env.cluster, &env.namespace).await
}

/// Runs the plugin in the test's namespace, and prints and returns its output.
pub async fn plugin(env: &TestEnv, line: &str) -> Result<String> {
    let line = format!("{line} -n {}", env.namespace);
    let arguments: Vec<&str> = line.split(' ').collect();
    let text = Plugin::of(&env.cluster)?.text(&arguments).await?;
    eprintln!("$ kubectl standby {line}\n{text}");
    Ok(text)
}

/// A cluster in the test's namespace that something else has created.
pub fn existing<'a>(env: &'a TestEnv, name: &str) -> Database<'a> {
    Database {
        cluster: &env.cluster,
        namespace: env.namespace.clone(),
        name: name.to_owned(),
        interface: env.interface,
    }
}

/// Waits until the condition `kind` has `reason`, and returns its message.
pub async fn wait_for(db: &Database<'_>, kind: &str, reason: BackupReason) -> Result<String> {
    let what = format!("{kind}: {reason}");
    let message = db.wait_for_status(&what, CONDITION_TIMEOUT, |status| {
        match status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind)
        {
            Some(condition) if condition.reason == reason.as_str() => Ok(condition.message.clone()),
            other => Err(format!("{other:?}")),
        }
    });
    let message = message.await?;
    eprintln!("       {}: {what}: {message}", db.name);
    Ok(message)
}

pub async fn wait_until_archiving(db: &Database<'_>) -> Result<()> {
    let waited = wait_for(db, CONDITION_BACKED_UP, BackupReason::Archiving).await;
    waited.map(drop)
}

/// A time that is surely after the writes so far, and before the next ones.
pub async fn time_between_writes() -> jiff::Timestamp {
    // The log has a timestamp every 100 ms.
    let margin = Duration::from_millis(300);
    tokio::time::sleep(margin).await;
    let time = jiff::Timestamp::now();
    tokio::time::sleep(margin).await;
    time
}

/// Waits until no object is left of a rewind's scratch copy, or of one named `look`.
pub async fn wait_until_no_copy_is_left(env: &TestEnv) -> Result<()> {
    let list = "kubectl get --output name \
        sbc,standbyviews,pods,pvc,services,endpointslices,secrets,networkpolicies,pdb";
    poll_until("the copy to go", CONDITION_TIMEOUT, async || {
        let all = env.cluster.api.shell(&env.namespace, list).await;
        let all = all.map_err(|error| error.to_string())?;
        let is_copy = |name: &&str| name.contains("/db-rewind-") || name.contains("/look");
        let left = Vec::from_iter(all.lines().filter(is_copy));
        left.is_empty().then_some(()).ok_or(left.join(", "))
    })
    .await
}
