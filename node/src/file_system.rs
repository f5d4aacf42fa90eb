//! Keeps new data off network file systems. There, a lock can expire during a partition, so that two
//! processes write to the same files.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::ensure;
use standby_store::volume::Volume;

/// The types of network file systems as Linux names them, without the prefix of FUSE.
const NETWORK_TYPES: [&str; 16] = [
    "afs",
    "beegfs",
    "ceph",
    "ceph-fuse",
    "cifs",
    "gcsfuse",
    "glusterfs",
    "gpfs",
    "juicefs",
    "lustre",
    "nfs",
    "nfs4",
    "rclone",
    "s3fs",
    "smb3",
    "sshfs",
];

/// The flag of the commands that create a data directory.
#[derive(Clone, Debug, clap::Args)]
pub struct FileSystemOptions {
    /// Create --data-dir even on a network file system such as NFS, where two processes can corrupt
    /// it after a partition.
    #[arg(long, env = "STANDBY_ALLOW_NETWORK_FILE_SYSTEM")]
    allow_network_file_system: bool,
}

impl FileSystemOptions {
    /// Refuses to create a volume on a network file system. One that exists there is opened, because it
    /// may be the only copy.
    pub(crate) fn check(&self, data_dir: &Path) -> anyhow::Result<()> {
        let kind = network_type(data_dir).filter(|_| !self.allow_network_file_system);
        let Some(kind) = kind else { return Ok(()) };
        let problem = format!(
            "{} is on a network file system ({kind}), where two processes can corrupt it after a \
             partition; use a local disk or a block volume, or accept that with \
             STANDBY_ALLOW_NETWORK_FILE_SYSTEM=true, which a cluster takes in spec.podTemplate",
            data_dir.display()
        );
        ensure!(Volume::exists(data_dir), problem);
        tracing::warn!("{problem}");
        Ok(())
    }
}

/// The type of the network file system on which `path` is or would be created. Only Linux reveals it.
fn network_type(path: &Path) -> Option<&'static str> {
    let path = std::path::absolute(path).ok()?;
    let device = path.ancestors().find_map(|dir| dir.metadata().ok())?.dev();
    // `statfs` reports the same type for all file systems that use FUSE.
    let mounts = std::fs::read("/proc/self/mountinfo").ok()?;
    #[cfg(not(target_os = "linux"))]
    let device = device.try_into().ok()?;
    let [major, minor] = [rustix::fs::major(device), rustix::fs::minor(device)];
    network_type_of(
        &format!("{major}:{minor}"),
        &String::from_utf8_lossy(&mounts),
    )
}

fn network_type_of(device: &str, mounts: &str) -> Option<&'static str> {
    let mut mounts = mounts.lines();
    let mount = mounts.find(|mount| mount.split(' ').nth(2) == Some(device))?;
    let (kind, _) = mount.split_once(" - ")?.1.split_once(' ')?;
    let kind = kind.rsplit('.').next()?;
    NETWORK_TYPES.into_iter().find(|known| *known == kind)
}

#[cfg(test)]
mod tests;
