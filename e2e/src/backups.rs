//! Connects the manual's samples to a test's S3 server, and waits for their backups.

use std::time::Duration;

use standby_api::backup::BackupStatus;

use crate::cluster::Cluster;
use crate::database::Database;
use crate::error::Result;
use crate::progress::Progress;
use crate::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};

/// Allows for a Secret to reach running pods, and for nodes to reload it.
pub const CONDITION_TIMEOUT: Duration = Duration::from_mins(4);

/// The encryption key of the tests' backups.
pub const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Starts an S3 server on the control plane's address, which pods can reach, and creates the Secrets
/// that the samples name.
pub async fn start_store(cluster: &Cluster, namespace: &str) -> Result<S3Server> {
    let address = cluster.layout.control_address().parse()?;
    let server = S3Server::start(address, &Progress::new()).await?;
    create_secrets(cluster, namespace).await?;
    Ok(server)
}

/// Creates the Secrets that the samples name.
pub async fn create_secrets(cluster: &Cluster, namespace: &str) -> Result<()> {
    let commands = format!(
        "kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID={ACCESS_KEY} \
         --from-literal=AWS_SECRET_ACCESS_KEY={SECRET_KEY}\n\
         kubectl create secret generic backup-keys --from-literal=k1={KEY}"
    );
    cluster.api.shell(namespace, &commands).await.map(drop)
}

/// Replaces the store of a sample by `server`.
pub fn with_store(sample: &str, server: &S3Server) -> String {
    sample
        .replace("https://s3.example.org", &server.endpoint())
        .replace("s3://backups/", &format!("s3://{BUCKET}/"))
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
