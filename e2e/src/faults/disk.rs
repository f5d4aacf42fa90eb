//! Disk faults: frozen, failing, slow, full, lost, corrupted and rolled-back volumes.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::guard::FaultGuard;
use super::locate::{container_id, host_of, init_pid};
use crate::cluster::Cluster;
use crate::cluster::cgroup;
use crate::cluster::host::Host;
use crate::command::{line, run};
use crate::error::{Error, Result};

/// Freezes a PVC's file system. Writes and syncs block, and the blocked processes cannot be killed.
pub async fn freeze(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
) -> Result<FaultGuard> {
    let host = host_of(cluster, pod)?;
    let path = volume_path(host, pvc)?.to_string_lossy().into_owned();
    let init = init_pid(host)?.to_string();
    let args = ["nsenter", "--target", &init, "--mount", "fsfreeze"];
    run(args[0], &[&args[1..], &["--freeze", &path]].concat()).await?;
    let undo = [&args[..], &["--unfreeze", &path]].concat();
    Ok(FaultGuard::by_command(
        undo.into_iter().map(String::from).collect(),
    ))
}

/// Makes every write and sync on a PVC's volume fail until its host is power-cycled.
pub async fn fail_disk(cluster: &Cluster, pod: &Pod, pvc: &PersistentVolumeClaim) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let init = init_pid(host)?;
    let path = volume_path(host, pvc)?;
    // ext4 does the same by itself on device errors (`abort` in ext4(5)).
    let abort = format!("mount -o remount,abort {}", path.display());
    line(&format!("nsenter -t {init} -m -p {abort}"))
        .await
        .map(drop)
}

/// A limit on the writes to a disk.
#[derive(Clone, Copy, Debug)]
pub enum Throttle {
    /// A limit on the bandwidth.
    BytesPerSecond(u64),
    /// A limit on the number of requests.
    WritesPerSecond(u64),
}

/// Throttles a container's direct and synchronous writes to its volume.
pub fn throttle(
    cluster: &Cluster,
    (pod, container): (&Pod, &str),
    pvc: &PersistentVolumeClaim,
    limit: Throttle,
) -> Result<FaultGuard> {
    let host = host_of(cluster, pod)?;
    let id = container_id(pod, container)?;
    let path = mounted_path(host, pvc)?;
    let device = std::fs::metadata(&path)
        .map_err(Error::file("stat", &path))?
        .dev();
    let device = format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let directory = cgroup::of_container(&host.node(), "blkio", &id)
        .ok_or_else(|| Error::Unexpected(format!("{} has no blkio cgroup", pod.name_any())))?;
    let (unit, rate) = match limit {
        Throttle::BytesPerSecond(rate) => ("bps", rate),
        Throttle::WritesPerSecond(rate) => ("iops", rate),
    };
    let (file, on, off) = if cgroup::is_unified() {
        (
            "io.max".to_owned(),
            format!("{device} w{unit}={rate}"),
            format!("{device} w{unit}=max"),
        )
    } else {
        (
            format!("blkio.throttle.write_{unit}_device"),
            format!("{device} {rate}"),
            format!("{device} 0"),
        )
    };
    let file = directory.join(file);
    std::fs::write(&file, on).map_err(Error::file("write", &file))?;
    Ok(FaultGuard::new(move || {
        // The container may be gone, and its cgroup with it.
        let _ = std::fs::write(&file, off);
    }))
}

/// The file that consumes the free space. It is on the volume, so it is removed with it.
const FILLER: &str = "filler";

/// Consumes space on a volume until `percent` of it is in use.
pub fn fill_disk_to(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
    percent: u64,
) -> Result<FaultGuard> {
    let path = mounted_path(host_of(cluster, pod)?, pvc)?.join(FILLER);
    let file = std::fs::File::create(&path).map_err(Error::file("create", &path))?;
    let space = rustix::fs::fstatvfs(&file)?;
    let blocks = space
        .f_bavail
        .saturating_sub(space.f_blocks * (100 - percent) / 100);
    rustix::fs::fallocate(
        &file,
        rustix::fs::FallocateFlags::empty(),
        0,
        blocks * space.f_frsize,
    )?;
    Ok(FaultGuard::new(move || drop(std::fs::remove_file(path))))
}

/// The smallest allocation to attempt: one block.
const MIN_CHUNK_BYTES: u64 = 4096;

/// Allocates all free space on a PVC's volume, while its node keeps writing.
pub fn fill_disk(cluster: &Cluster, pod: &Pod, pvc: &PersistentVolumeClaim) -> Result<FaultGuard> {
    let host = host_of(cluster, pod)?;
    fill_file_system(host, &volume_path(host, pvc)?)
}

/// Like [`fill_disk`], for the file system of any directory on a host.
pub fn fill_file_system(host: Host, directory: &Path) -> Result<FaultGuard> {
    let directory = from_test_machine(host, directory)?;
    let stats = rustix::fs::statvfs(&directory)
        .map_err(|error| Error::file("stat", &directory)(error.into()))?;
    let path = directory.join(FILLER);
    let filler = std::fs::File::create(&path).map_err(Error::file("create", &path))?;
    let mut allocated = 0;
    let mut chunk = stats.f_bavail * stats.f_frsize;
    while chunk >= MIN_CHUNK_BYTES {
        let flags = rustix::fs::FallocateFlags::empty();
        match rustix::fs::fallocate(&filler, flags, allocated, chunk) {
            Ok(()) => allocated += chunk,
            Err(rustix::io::Errno::NOSPC) => chunk /= 2,
            Err(error) => return Err(Error::file("fill", &path)(error.into())),
        }
    }
    Ok(FaultGuard::new(move || {
        // The host may be powered off, or the volume may be gone.
        let _ = std::fs::remove_file(path);
    }))
}

/// A point-in-time copy of a volume.
pub struct VolumeSnapshot {
    host: Host,
    image: PathBuf,
    copy: PathBuf,
}

/// Copies a PVC's volume, like a storage snapshot.
pub async fn snapshot_volume(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
) -> Result<VolumeSnapshot> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, pvc)?.with_extension("img");
    let copy = image.with_extension("copy");
    let frozen = freeze(cluster, pod, pvc).await?;
    let copied = run("cp", &cp_args(&image, &copy)).await;
    frozen.undo();
    copied?;
    Ok(VolumeSnapshot { host, image, copy })
}

fn cp_args(from: &Path, to: &Path) -> [String; 3] {
    let text = |path: &Path| path.to_string_lossy().into_owned();
    ["--sparse=always".to_owned(), text(from), text(to)]
}

impl VolumeSnapshot {
    /// Rolls the volume back to the copy. Power-cycles the host.
    pub async fn roll_back(self) -> Result<()> {
        self.host.power_off().await?;
        std::fs::rename(&self.copy, &self.image).map_err(Error::file("roll back", &self.image))?;
        self.host.power_on().await
    }

    /// Replaces another node's volume with the copy. Power-cycles that node's host.
    pub async fn clone_onto(
        self,
        cluster: &Cluster,
        pod: &Pod,
        pvc: &PersistentVolumeClaim,
    ) -> Result<()> {
        let host = host_of(cluster, pod)?;
        let image = volume_path(host, pvc)?.with_extension("img");
        host.power_off().await?;
        std::fs::rename(&self.copy, &image).map_err(Error::file("replace", &image))?;
        host.power_on().await
    }
}

/// Reformats a PVC's volume. Power-cycles the host.
pub async fn wipe_volume(cluster: &Cluster, pod: &Pod, pvc: &PersistentVolumeClaim) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, pvc)?.with_extension("img");
    host.power_off().await?;
    let location = image.to_string_lossy();
    run("mkfs.ext4", &["-q", "-F", "-m", "0", &location]).await?;
    host.power_on().await
}

/// Deletes all files on a PVC's volume while its node is running.
pub async fn remove_files(cluster: &Cluster, pod: &Pod, pvc: &PersistentVolumeClaim) -> Result<()> {
    let directory = mounted_path(host_of(cluster, pod)?, pvc)?;
    line(&format!("find {} -mindepth 1 -delete", directory.display()))
        .await
        .map(drop)
}

/// Deletes one file on a PVC's volume.
pub fn remove_file(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
    name: &str,
) -> Result<()> {
    let path = mounted_path(host_of(cluster, pod)?, pvc)?.join(name);
    std::fs::remove_file(&path).map_err(Error::file("remove", &path))
}

/// Deletes a volume without Kubernetes' knowledge, as when a host is reinstalled under the same
/// name. Power-cycles the host.
pub async fn delete_volume(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let directory = volume_path(host, pvc)?;
    let image = directory.with_extension("img");
    host.power_off().await?;
    std::fs::remove_file(&image).map_err(Error::file("remove", &image))?;
    std::fs::remove_dir(&directory).map_err(Error::file("remove", &directory))?;
    host.power_on().await
}

/// A file on a node's volume that can be corrupted.
#[derive(Clone, Copy, Debug)]
pub enum VolumeFile {
    /// The oldest segment of the commit log.
    Log,
    /// The storage engine's file that points to its current set of data files.
    State,
}

impl VolumeFile {
    fn matches(self, file: &Path) -> bool {
        match self {
            Self::Log => file.extension().is_some_and(|end| end == "segment"),
            Self::State => file.ends_with("keyspaces/1/current"),
        }
    }
}

/// Flips bits in a file on a node's volume. Power-cycles the host.
pub async fn flip_bits(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
    target: VolumeFile,
) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, pvc)?.with_extension("img");
    let directory = image.with_extension("mnt");
    host.power_off().await?;
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let image = image.to_string_lossy();
    let location = directory.to_string_lossy();
    run("mount", &["-o", "loop", &image, &location]).await?;
    let flipped = corrupt(&directory, target);
    run("umount", &[location.as_ref()]).await?;
    std::fs::remove_dir(&directory).map_err(Error::file("remove", &directory))?;
    flipped?;
    host.power_on().await
}

/// Flips bits in the middle of the largest file that has `part` in its path, while the node runs.
pub fn damage_file(
    cluster: &Cluster,
    pod: &Pod,
    pvc: &PersistentVolumeClaim,
    part: &str,
) -> Result<()> {
    let files = files_under(&mounted_path(host_of(cluster, pod)?, pvc)?)?;
    let matching = files
        .iter()
        .filter(|file| file.to_string_lossy().contains(part));
    let largest = matching
        .filter_map(|file| Some((file.metadata().ok()?.len(), file)))
        .max();
    let (size, path) =
        largest.ok_or_else(|| Error::Unexpected(format!("no {part} among {files:?}")))?;
    let file = std::fs::File::options().read(true).write(true).open(path)?;
    let mut bytes = [0; FLIPPED_BYTES];
    file.read_exact_at(&mut bytes, size / 2)?;
    file.write_all_at(&bytes.map(|byte| !byte), size / 2)?;
    Ok(file.sync_all()?)
}

fn files_under(volume: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut pending = vec![volume.to_owned()];
    while let Some(directory) = pending.pop() {
        let entries = std::fs::read_dir(&directory).map_err(Error::file("read", &directory))?;
        for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
            if path.is_dir() {
                pending.push(path);
            } else {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

fn corrupt(volume: &Path, target: VolumeFile) -> Result<()> {
    let files = files_under(volume)?;
    let file = files.iter().find(|file| target.matches(file));
    let file = file.ok_or_else(|| {
        Error::Unexpected(format!("no {target:?} file under {}", volume.display()))
    })?;
    let mut bytes = std::fs::read(file).map_err(Error::file("read", file))?;
    let from = match target {
        // The middle of the used part: segments are preallocated with zeros.
        VolumeFile::Log => bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2,
        VolumeFile::State => 0,
    };
    for byte in bytes.iter_mut().skip(from).take(FLIPPED_BYTES) {
        *byte = !*byte;
    }
    std::fs::write(file, bytes).map_err(Error::file("write", file))
}

/// The number of consecutive bytes to corrupt.
const FLIPPED_BYTES: usize = 16;

/// The path of a PVC's volume from the test machine's mount namespace.
fn mounted_path(host: Host, pvc: &PersistentVolumeClaim) -> Result<PathBuf> {
    from_test_machine(host, &volume_path(host, pvc)?)
}

fn from_test_machine(host: Host, inside: &Path) -> Result<PathBuf> {
    let inside = inside.strip_prefix("/").unwrap_or(inside);
    Ok(PathBuf::from(format!("/proc/{}/root", init_pid(host)?)).join(inside))
}

fn volume_path(host: Host, pvc: &PersistentVolumeClaim) -> Result<PathBuf> {
    let volume = pvc
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.as_deref());
    let volume =
        volume.ok_or_else(|| Error::Unexpected(format!("{} has no volume", pvc.name_any())))?;
    Ok(host.directory().join("volumes").join(volume))
}
