//! Finds prebuilt programs: in directories that the user names, or from conda-forge, Debian and
//! crates.io.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sha2::{Digest, Sha256};
use standby_e2e_base::command;
use standby_e2e_base::error::{Error, Result, ensure};
use standby_e2e_base::go::modules::{MODULES, Module};
use standby_e2e_base::paths::cache_directory;
use standby_e2e_base::progress::Progress;
use tokio::process::Command;

use crate::{binaries, cargo};

/// Selects the [`Origin`].
const VARIABLE: &str = "STANDBY_PROGRAMS";
pub(crate) const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(20);

const CONDA_HELM: &[&str] = &["kubernetes-helm=4"];
const CONDA_CLUSTER: &[&str] = &[
    "kubernetes-server=1.34",
    "kubernetes-node=1.34",
    "kubernetes-client=1.34",
    "etcd>=3.4.16",
    "cni-plugins>=1.3",
    "coredns>=1.8.4",
];

/// Where programs come from.
#[derive(Debug, PartialEq, Eq)]
enum Origin {
    Conda,
    Source,
    Directories(Vec<PathBuf>),
}

impl Origin {
    fn parse(value: &OsStr) -> Result<Self> {
        let directory = |path: PathBuf| {
            let mut names = MODULES.iter().flat_map(Module::names);
            ensure(names.any(|name| path.join(name).is_file()), || {
                format!(
                    "{VARIABLE} must be `conda`, `source` or directories with programs such as kubelet, but {} has none",
                    path.display()
                )
            })?;
            path.canonicalize().map_err(Error::file("find", &path))
        };
        Ok(match value.to_str() {
            Some("" | "conda") => Self::Conda,
            Some("source") => Self::Source,
            _ => Self::Directories(
                std::env::split_paths(value)
                    .map(directory)
                    .collect::<Result<_>>()?,
            ),
        })
    }
}

/// The directories in which to look for the programs of a local Kubernetes.
pub(super) async fn for_cluster(progress: &Progress) -> Result<Vec<PathBuf>> {
    directories(async {
        let cluster = conda(CONDA_CLUSTER, progress).await?;
        let helm = conda(CONDA_HELM, progress).await?;
        let debian = debian(&["containerd", "runc"], progress).await?;
        Ok(vec![
            cluster.join("bin"),
            cluster.join("lib/cni"),
            helm.join("bin"),
            debian.join("usr/bin"),
            debian.join("usr/sbin"),
        ])
    })
    .await
}

/// The directories in which to look for Helm.
pub(super) async fn for_helm(progress: &Progress) -> Result<Vec<PathBuf>> {
    directories(async { Ok(vec![conda(CONDA_HELM, progress).await?.join("bin")]) }).await
}

/// The directory with the programs of the newest `PostgreSQL` server that Debian has installed.
pub fn postgresql() -> Result<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter();
    let directories = versions
        .flatten()
        .flatten()
        .map(|version| version.path().join("bin"));
    let newest = directories
        .filter(|directory| directory.join("postgres").exists())
        .max();
    newest.ok_or_else(|| Error::Machine("PostgreSQL: run `apt-get install postgresql`".to_owned()))
}

/// The path of Vault. It is downloaded whatever the [`Origin`], because no Go module of this
/// repository builds it.
pub async fn vault(progress: &Progress) -> Result<PathBuf> {
    Ok(conda(&["vault=2.0.1"], progress).await?.join("bin/vault"))
}

async fn directories(download: impl Future<Output = Result<Vec<PathBuf>>>) -> Result<Vec<PathBuf>> {
    match Origin::parse(&std::env::var_os(VARIABLE).unwrap_or_default())? {
        Origin::Source => Ok(Vec::new()),
        Origin::Directories(directories) => Ok(directories),
        Origin::Conda => download.await.map_err(|error| {
            Error::Machine(format!(
                "`micromamba` and `apt-get` to download programs, or {VARIABLE}=source to compile them: {error}"
            ))
        }),
    }
}

/// The programs of `module`, from the first directory that has any. It must have all of them,
/// because their versions have to match.
pub(super) fn find(
    module: &Module,
    directories: &[PathBuf],
) -> Result<Option<Vec<(String, PathBuf)>>> {
    // A cluster does not need etcdutl, and etcd 3.4 has none.
    let names = || module.names().filter(|name| *name != "etcdutl");
    let has_any = |directory: &&PathBuf| names().any(|name| directory.join(name).is_file());
    let Some(directory) = directories.iter().find(has_any) else {
        return Ok(None);
    };
    let (present, missing): (Vec<_>, Vec<_>) =
        names().partition(|name| directory.join(name).is_file());
    ensure(missing.is_empty(), || {
        format!(
            "{} has {}, but lacks {}",
            directory.display(),
            present.join(", "),
            missing.join(", ")
        )
    })?;
    // These run in images that have no dynamic loader.
    let is_image = ["coredns", "pause"].contains(&module.directory);
    if is_image && binaries::inspect(&directory.join(module.directory)).is_err() {
        return Ok(None);
    }
    Ok(Some(
        names()
            .map(|name| (name.to_owned(), directory.join(name)))
            .collect(),
    ))
}

async fn conda(packages: &[&str], progress: &Progress) -> Result<PathBuf> {
    cached(packages, progress, async |prefix| {
        let mut create = Command::new("micromamba");
        create
            .args([
                "create",
                "--yes",
                "--override-channels",
                "--channel=conda-forge",
                "--prefix",
            ])
            .arg(prefix)
            .args(packages);
        command::output(create, DOWNLOAD_TIMEOUT).await.map(drop)
    })
    .await
}

/// Unpacks Debian packages into the cache, and returns their root. Installing them would start
/// their services, and could replace Docker's own containerd.
pub async fn debian(packages: &[&str], progress: &Progress) -> Result<PathBuf> {
    cached(packages, progress, async |root| {
        let archives = tempfile::tempdir()?;
        let apt_get = async |verb: &str, packages: &[&str]| {
            let mut command = Command::new("apt-get");
            command.arg(verb).args(packages).current_dir(&archives);
            command::output(command, DOWNLOAD_TIMEOUT).await
        };
        if apt_get("download", packages).await.is_err() {
            apt_get("update", &[]).await?;
            apt_get("download", packages).await?;
        }
        for archive in std::fs::read_dir(&archives)? {
            command::run(
                "dpkg-deb",
                &[Path::new("--extract"), &archive?.path(), root],
            )
            .await?;
        }
        Ok(())
    })
    .await
}

/// Compiles a crate's program of the same name into the cache, and returns its path.
pub(crate) async fn crates_io(name: &str, version: &str, progress: &Progress) -> Result<PathBuf> {
    let package = format!("{name}@{version}");
    let root = cached(&[&package], progress, async |root| {
        let mut install = Command::from(cargo::command());
        // Optimizing would take longer than the program ever runs.
        install
            .args(["install", "--locked", "--debug", &package, "--root"])
            .arg(root);
        command::output(install, DOWNLOAD_TIMEOUT).await.map(drop)
    })
    .await?;
    Ok(root.join("bin").join(name))
}

/// Returns the cache directory of `packages`. `create` makes it, unless an earlier call completed.
async fn cached(
    packages: &[&str],
    progress: &Progress,
    create: impl AsyncFnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let parent = cache_directory().join("prebuilt");
    let list = packages.join(", ");
    let directory = parent.join(&hex::encode(Sha256::digest(&list))[..16]);
    std::fs::create_dir_all(&parent).map_err(Error::file("create", &parent))?;
    // Another clone may be downloading the same packages.
    let lock = directory.with_extension("lock");
    let lock = File::create(&lock).map_err(Error::file("create", &lock))?;
    let acquire = async || lock.try_lock().map_err(|error| error.to_string());
    command::poll_until("another download to finish", DOWNLOAD_TIMEOUT, acquire).await?;
    let marker = directory.join("complete");
    if !marker.exists() {
        let step = progress.step(&format!("downloading {list}"));
        if directory.exists() {
            std::fs::remove_dir_all(&directory).map_err(Error::file("remove", &directory))?;
        }
        create(&directory).await?;
        std::fs::write(&marker, list).map_err(Error::file("write", &marker))?;
        step.done();
    }
    Ok(directory)
}

#[cfg(test)]
mod tests;
