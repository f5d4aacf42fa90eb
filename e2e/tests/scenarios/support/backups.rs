//! What the tests of backups share: an S3 server, the manual's manifest, and the plugin.

use std::path::PathBuf;
use std::time::Duration;

use standby_api::backup::{BackupStatus, CONDITION_BACKED_UP};
use standby_api::v1alpha1::reasons::BackupReason;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result};
use standby_e2e::plugin::Plugin;
use standby_e2e::progress::Progress;
use standby_e2e::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};

use crate::runner::TestEnv;

/// The timeout of a whole test.
pub const TIMEOUT: Duration = Duration::from_mins(12);
/// Allows for a Secret to reach running pods, and for nodes to reload it.
const CONDITION_TIMEOUT: Duration = Duration::from_mins(4);

/// The encryption key of the tests' backups.
pub const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

const SAMPLE: &str = include_str!("../../../../docs/samples/backup.yaml");

/// An S3 server on the control plane's address, which pods can reach.
pub struct Store {
    pub server: S3Server,
    pub directory: tempfile::TempDir,
}

impl Store {
    /// Starts the server, and creates the Secrets that the sample names.
    pub async fn start(env: &TestEnv) -> Result<Self> {
        let address = env.cluster.layout.control_address();
        let address = address.parse().expect("the layout has valid addresses");
        let server = S3Server::start(address, &Progress::new()).await?;
        let directory = tempfile::tempdir().map_err(Error::file("create", "a directory"))?;
        create_secrets(env).await?;
        Ok(Self { server, directory })
    }

    /// The manual's sample, pointed at this server. Tests delete the cluster, and give the manifest to
    /// older releases, so it lacks the fields that prevent that. It has no CPU requests either, because
    /// several restored clusters must fit on the hosts.
    pub fn sample(&self) -> String {
        let (head, rest) = SAMPLE
            .split_once("  resources:\n")
            .expect("the sample sets resources");
        let (_, backup) = rest
            .split_once("  backup:\n")
            .expect("the backup's settings follow");
        format!("{head}  storage:\n    size: 1Gi\n  backup:\n{backup}")
            .replace("  deletionProtection: true\n", "")
            .replace("    onCreate: RestoreIfPresent\n", "")
            .replace("https://s3.example.org", &self.server.endpoint())
            .replace("s3://backups/", &format!("s3://{BUCKET}/"))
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
    let commands = format!(
        "kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID={ACCESS_KEY} \
         --from-literal=AWS_SECRET_ACCESS_KEY={SECRET_KEY}\n\
         kubectl create secret generic backup-keys --from-literal=k1={KEY}"
    );
    let created = env.cluster.api.shell(&env.namespace, &commands).await;
    created.map(drop)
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

/// Waits until everything that has been written by now can be restored.
pub async fn wait_until_restorable(db: &Database<'_>) -> Result<BackupStatus> {
    let now = jiff::Timestamp::now();
    db.wait_for_status("the archive to catch up", CONDITION_TIMEOUT, |status| {
        let backup = status.backup.clone().unwrap_or_default();
        match backup.restorable.first() {
            Some(range) if range.until.0 >= now => Ok(backup),
            _ => Err(format!("{backup:?}; {:?}", status.conditions.last())),
        }
    })
    .await
}
