//! Backs up and restores the etcd of the Kubernetes API, as in disaster recovery.

use std::path::PathBuf;

use crate::cluster::Cluster;
use crate::cluster::control_plane::Program;
use crate::command::run;
use crate::error::Result;

/// A backup of the API server's etcd.
pub struct StoreBackup {
    copy: PathBuf,
}

/// Backs up the API server's etcd. It is stopped briefly, during which API requests wait.
pub async fn back_up_store(cluster: &Cluster) -> Result<StoreBackup> {
    let layout = cluster.layout;
    let data = layout.control().join("etcd");
    let copy = layout.control().join("etcd-backup");
    Program::Etcd.stop(layout).await?;
    let from = data.to_string_lossy();
    let to = copy.to_string_lossy();
    let removed = run("rm", &["-rf", to.as_ref()]).await;
    let copied = run("cp", &["--archive", from.as_ref(), to.as_ref()]).await;
    Program::Etcd.start(layout, &cluster.programs)?;
    removed?;
    copied?;
    cluster.start_program(Program::ApiServer).await?;
    Ok(StoreBackup { copy })
}

impl StoreBackup {
    /// Restores the backup, and restarts the control plane so that no cached state survives.
    pub async fn restore(self, cluster: &Cluster) -> Result<()> {
        let layout = cluster.layout;
        for program in [
            Program::Controllers,
            Program::Scheduler,
            Program::ApiServer,
            Program::Etcd,
        ] {
            program.kill(layout).await?;
        }
        let data = layout.control().join("etcd");
        let from = self.copy.to_string_lossy();
        let to = data.to_string_lossy();
        run("rm", &["-rf", to.as_ref()]).await?;
        run("mv", &[from.as_ref(), to.as_ref()]).await?;
        Program::Etcd.start(layout, &cluster.programs)?;
        cluster.start_program(Program::ApiServer).await
    }
}
