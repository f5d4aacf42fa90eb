//! Disk faults: frozen, failing, slow, full, lost, corrupted and rolled-back volumes.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::{Fault, container_id, host_of, powered};
use crate::cluster::Cluster;
use crate::cluster::cgroup;
use crate::cluster::host::Host;
use crate::cluster::layout::{HOSTS, Layout};
use crate::command::{line, run};
use crate::error::{Error, Result};

/// Freezes a PVC's file system. Writes and syncs block, and the blocked processes cannot be killed.
pub async fn freeze(cluster: &Cluster, pod: &Pod, claim: &PersistentVolumeClaim) -> Result<Fault> {
    let host = host_of(cluster, pod)?;
    let path = volume_path(host, claim)?.to_string_lossy().into_owned();
    let init = powered(host)?.to_string();
    let words = ["nsenter", "--target", &init, "--mount", "fsfreeze"];
    run(words[0], &[&words[1..], &["--freeze", &path]].concat()).await?;
    let undo = [&words[..], &["--unfreeze", &path]].concat();
    Ok(Fault::by_command(
        undo.into_iter().map(String::from).collect(),
    ))
}

/// Makes every write and sync on a PVC's volume fail until its host is power-cycled.
pub async fn fail_disk(cluster: &Cluster, pod: &Pod, claim: &PersistentVolumeClaim) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let (init, path) = (powered(host)?, volume_path(host, claim)?);
    // ext4 does the same by itself on device errors (`abort` in ext4(5)).
    let abort = format!("mount -o remount,abort {}", path.display());
    line(&format!("nsenter -t {init} -m -p {abort}"))
        .await
        .map(drop)
}

/// Throttles a container's direct and synchronous writes to its volume.
pub fn throttle(
    cluster: &Cluster,
    (pod, container): (&Pod, &str),
    claim: &PersistentVolumeClaim,
    bytes_per_second: u64,
) -> Result<Fault> {
    let host = host_of(cluster, pod)?;
    let id = container_id(pod, container)?;
    let seen = seen_from_here(host, claim)?;
    let device = std::fs::metadata(&seen)
        .map_err(Error::file("stat", &seen))?
        .dev();
    let device = format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let folder = cgroup::of_container(&host.node(), "blkio", &id)
        .ok_or_else(|| Error::Wrong(format!("{} has no blkio cgroup", pod.name_any())))?;
    let (file, on, off) = if cgroup::is_unified() {
        (
            "io.max",
            format!("{device} wbps={bytes_per_second}"),
            format!("{device} wbps=max"),
        )
    } else {
        let file = "blkio.throttle.write_bps_device";
        (
            file,
            format!("{device} {bytes_per_second}"),
            format!("{device} 0"),
        )
    };
    let file = folder.join(file);
    std::fs::write(&file, on).map_err(Error::file("write", &file))?;
    Ok(Fault::new(move || {
        // The container may be gone, and its cgroup with it.
        let _ = std::fs::write(&file, off);
    }))
}

/// The file that consumes the free space. It is on the volume, so it is removed with it.
const FILLER: &str = "filler";

/// The smallest allocation to attempt: one block.
const LEAST_PIECE_BYTES: u64 = 4096;

/// Allocates all free space on a PVC's volume, while its node keeps writing.
pub fn fill(cluster: &Cluster, pod: &Pod, claim: &PersistentVolumeClaim) -> Result<Fault> {
    let folder = seen_from_here(host_of(cluster, pod)?, claim)?;
    let room = rustix::fs::statvfs(&folder)
        .map_err(|error| Error::file("stat", &folder)(error.into()))?;
    let path = folder.join(FILLER);
    let filler = std::fs::File::create(&path).map_err(Error::file("make", &path))?;
    let (mut taken, mut piece) = (0, room.f_bavail * room.f_frsize);
    while piece >= LEAST_PIECE_BYTES {
        let whole = rustix::fs::FallocateFlags::empty();
        match rustix::fs::fallocate(&filler, whole, taken, piece) {
            Ok(()) => taken += piece,
            Err(rustix::io::Errno::NOSPC) => piece /= 2,
            Err(error) => return Err(Error::file("fill", &path)(error.into())),
        }
    }
    Ok(Fault::new(move || {
        // The host may be powered off, or the volume may be gone.
        let _ = std::fs::remove_file(path);
    }))
}

/// A point-in-time copy of a volume.
pub struct Copied {
    host: Host,
    image: PathBuf,
    copy: PathBuf,
}

/// Copies a PVC's volume, like a storage snapshot.
pub async fn copy_volume(
    cluster: &Cluster,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
) -> Result<Copied> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, claim)?.with_extension("img");
    let copy = image.with_extension("copy");
    let frozen = freeze(cluster, pod, claim).await?;
    let copied = run("cp", &copy_words(&image, &copy)).await;
    frozen.undo();
    copied?;
    Ok(Copied { host, image, copy })
}

fn copy_words(from: &Path, to: &Path) -> [String; 3] {
    let text = |path: &Path| path.to_string_lossy().into_owned();
    ["--sparse=always".to_owned(), text(from), text(to)]
}

impl Copied {
    /// Rolls the volume back to the copy. Power-cycles the host.
    pub async fn put_back(self) -> Result<()> {
        self.host.power_off().await?;
        std::fs::rename(&self.copy, &self.image).map_err(Error::file("roll back", &self.image))?;
        self.host.power_on().await
    }

    /// Replaces another node's volume with the copy. Power-cycles that node's host.
    pub async fn put_into(
        self,
        cluster: &Cluster,
        pod: &Pod,
        claim: &PersistentVolumeClaim,
    ) -> Result<()> {
        let host = host_of(cluster, pod)?;
        let image = volume_path(host, claim)?.with_extension("img");
        host.power_off().await?;
        std::fs::rename(&self.copy, &image).map_err(Error::file("replace", &image))?;
        host.power_on().await
    }
}

/// Reformats a PVC's volume. Power-cycles the host.
pub async fn lose_volume(
    cluster: &Cluster,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, claim)?.with_extension("img");
    host.power_off().await?;
    let shown = image.to_string_lossy();
    run("mkfs.ext4", &["-q", "-F", "-m", "0", &shown]).await?;
    host.power_on().await
}

/// Expands a PVC's volume like a storage driver that supports only offline expansion. Power-cycles
/// the host.
pub async fn grow_volume(
    cluster: &Cluster,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
    size: &str,
) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, claim)?.with_extension("img");
    host.power_off().await?;
    let shown = image.display();
    line(&format!(
        "resize2fs -f {shown} {}",
        size.trim_end_matches('i')
    ))
    .await?;
    host.power_on().await?;
    let grown = serde_json::json!({"status": {"capacity": {"storage": size}}}).to_string();
    let (name, namespace) = (claim.name_any(), claim.namespace().unwrap_or_default());
    let words = [
        "patch",
        "pvc",
        &name,
        "-n",
        &namespace,
        "--subresource=status",
        "-p",
        &grown,
    ];
    cluster.api.kubectl(&words).await.map(drop)
}

/// Deletes all files on a PVC's volume while its node is running.
pub async fn remove_files(
    cluster: &Cluster,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
) -> Result<()> {
    let folder = seen_from_here(host_of(cluster, pod)?, claim)?;
    line(&format!("find {} -mindepth 1 -delete", folder.display()))
        .await
        .map(drop)
}

/// Deletes a volume without Kubernetes' knowledge, as when a host is reinstalled under the same
/// name. Power-cycles the host.
pub async fn forget_volume(
    cluster: &Cluster,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let folder = volume_path(host, claim)?;
    let image = folder.with_extension("img");
    host.power_off().await?;
    std::fs::remove_file(&image).map_err(Error::file("remove", &image))?;
    std::fs::remove_dir(&folder).map_err(Error::file("remove", &folder))?;
    host.power_on().await
}

/// A file on a node's volume that can be corrupted.
#[derive(Clone, Copy, Debug)]
pub enum Part {
    /// The oldest segment of the commit log.
    Log,
    /// The storage engine's file that points to its current set of data files.
    State,
}

impl Part {
    fn has(self, file: &Path) -> bool {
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
    claim: &PersistentVolumeClaim,
    part: Part,
) -> Result<()> {
    let host = host_of(cluster, pod)?;
    let image = volume_path(host, claim)?.with_extension("img");
    let folder = image.with_extension("looked-at");
    host.power_off().await?;
    std::fs::create_dir_all(&folder).map_err(Error::file("make", &folder))?;
    let (image, shown) = (image.to_string_lossy(), folder.to_string_lossy());
    run("mount", &["-o", "loop", &image, &shown]).await?;
    let flipped = flip_in(&folder, part);
    run("umount", &[shown.as_ref()]).await?;
    std::fs::remove_dir(&folder).map_err(Error::file("remove", &folder))?;
    flipped?;
    host.power_on().await
}

/// All files on a PVC's volume, sorted by path.
pub fn files_on(
    cluster: &Cluster,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
) -> Result<Vec<PathBuf>> {
    files_below(&seen_from_here(host_of(cluster, pod)?, claim)?)
}

fn files_below(volume: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut open = vec![volume.to_owned()];
    while let Some(folder) = open.pop() {
        let entries = std::fs::read_dir(&folder).map_err(Error::file("read", &folder))?;
        for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
            if path.is_dir() {
                open.push(path);
            } else {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

fn flip_in(volume: &Path, part: Part) -> Result<()> {
    let files = files_below(volume)?;
    let file = files.iter().find(|file| part.has(file));
    let file =
        file.ok_or_else(|| Error::Wrong(format!("no {part:?} file under {}", volume.display())))?;
    let mut bytes = std::fs::read(file).map_err(Error::file("read", file))?;
    let from = match part {
        // The middle of the used part: segments are preallocated with zeros.
        Part::Log => bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2,
        Part::State => 0,
    };
    for byte in bytes.iter_mut().skip(from).take(FLIPPED_BYTES) {
        *byte = !*byte;
    }
    std::fs::write(file, bytes).map_err(Error::file("write", file))
}

/// The number of consecutive bytes to corrupt.
const FLIPPED_BYTES: usize = 16;

/// The path of a PVC's volume from the test machine's mount namespace.
fn seen_from_here(host: Host, claim: &PersistentVolumeClaim) -> Result<PathBuf> {
    let inside = volume_path(host, claim)?;
    let inside = inside.strip_prefix("/").unwrap_or(&inside);
    Ok(PathBuf::from(format!("/proc/{}/root", powered(host)?)).join(inside))
}

/// Thaws the volumes of all running hosts. Processes blocked on a frozen volume cannot be killed.
pub async fn thaw_all(layout: Layout) -> Result<()> {
    for name in HOSTS {
        thaw(Host { layout, name }).await?;
    }
    Ok(())
}

/// Thaws all of the host's volumes.
pub async fn thaw(host: Host) -> Result<()> {
    let Some(init) = host.init() else {
        return Ok(());
    };
    let folder = host.folder().join("volumes");
    let Ok(entries) = std::fs::read_dir(&folder) else {
        return Ok(());
    };
    for entry in entries.filter_map(std::result::Result::ok) {
        let path = entry.path();
        if path.is_dir() {
            let init = init.to_string();
            let path = path.to_string_lossy();
            // Fails harmlessly if the volume is not frozen.
            let _ = run(
                "nsenter",
                &["-t", &init, "-m", "fsfreeze", "--unfreeze", &path],
            )
            .await;
        }
    }
    Ok(())
}

fn volume_path(host: Host, claim: &PersistentVolumeClaim) -> Result<PathBuf> {
    let volume = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.as_deref());
    let volume =
        volume.ok_or_else(|| Error::Wrong(format!("{} has no volume", claim.name_any())))?;
    Ok(host.folder().join("volumes").join(volume))
}
