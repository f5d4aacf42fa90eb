//! Builds container images without a container engine: one static binary in one layer, as an OCI
//! archive. Only the images of [`Profile::Test`] also have shared libraries.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use object::read::elf::ElfFile64;
use object::{Architecture, Endianness, Object as _};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::cargo::{self, Profile};
use crate::programs::Programs;
use standby_e2e_base::command;
use standby_e2e_base::error::{Error, Result};
use standby_e2e_base::paths::cache_directory;
use standby_e2e_base::progress::Progress;

/// The tag of the images that are built from this clone.
pub const TAG: &str = "dev";

const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// Numeric, because `runAsNonRoot` rejects a user name.
const NON_ROOT: &str = "65532:65532";

/// The packages that are compiled together, so that they share one build of their dependencies.
pub(crate) const PACKAGES: &[&str] = &[
    "standby-operator",
    "standby-node",
    "standby-workload",
    "standby-kubectl",
];

/// An image that consists of one binary.
struct Image<'a> {
    /// The full name, including the tag.
    name: &'a str,
    /// The binary on this machine.
    binary: &'a Path,
    /// The binary's path in the image, relative to the root.
    path: &'a str,
    /// The shared libraries that it needs, which keep their paths.
    libraries: &'a [PathBuf],
    /// User and group.
    user: &'a str,
}

/// Builds the operator, node and load generator images and returns their archives. The kubectl
/// plugin is compiled too, but goes into no image.
pub async fn build(profile: Profile, progress: &Progress) -> Result<Vec<PathBuf>> {
    let mut binaries = vec!["standby-operator", "standby-node"];
    // The test build lacks the load generator, which no core test runs in a pod.
    if profile != Profile::Test {
        binaries.push("standby-workload");
        let with_plugin = [&binaries[..], &["kubectl-standby"]].concat();
        cargo::compile(profile, PACKAGES, &with_plugin, progress).await?;
    }
    let directory = cache_directory().join("images");
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let mut archives = Vec::new();
    for name in binaries {
        // Named by content: two clones may build at once, and each must load its own image.
        let binary = profile.binary(name);
        let archive = directory.join(format!("{name}-{}.tar", digest_of_file(&binary)?));
        if !archive.exists() {
            let libraries = match profile {
                Profile::Test => shared_libraries(&binary).await?,
                Profile::Demo | Profile::Fast | Profile::Release => Vec::new(),
            };
            let image = Image {
                name: &local_reference(name, TAG),
                binary: &binary,
                path: name,
                libraries: &libraries,
                user: NON_ROOT,
            };
            write(&image, &archive)?;
        }
        archives.push(archive);
    }
    Ok(archives)
}

/// The libraries of a dynamically linked binary, including its loader.
async fn shared_libraries(binary: &Path) -> Result<Vec<PathBuf>> {
    let listing = command::run("ldd", &[binary]).await?;
    let paths = listing
        .split_whitespace()
        .filter(|word| word.starts_with('/'));
    Ok(paths.map(PathBuf::from).collect())
}

fn local_reference(name: &str, tag: &str) -> String {
    format!("docker.io/library/{name}:{tag}")
}

/// Packs a static binary as the image `NAME:TAG`.
pub fn pack(binary: &Path, name: &str, tag: &str, archive: &Path) -> Result<()> {
    pack_as(binary, name, &local_reference(name, tag), archive)
}

/// Like [`pack`], with a full `reference` that includes the registry and the tag.
pub(crate) fn pack_as(binary: &Path, name: &str, reference: &str, archive: &Path) -> Result<()> {
    let image = Image {
        name: reference,
        binary,
        path: name,
        libraries: &[],
        user: NON_ROOT,
    };
    write(&image, archive)
}

/// Builds the sandbox (pause) image.
pub fn pause(programs: &Programs, directory: &Path) -> Result<PathBuf> {
    let binary = programs.path("pause");
    let name = "docker.io/local/pause:1";
    let archive = directory.join("pause.tar");
    write(
        &Image {
            name,
            binary: &binary,
            path: "pause",
            libraries: &[],
            user: NON_ROOT,
        },
        &archive,
    )?;
    Ok(archive)
}

/// Builds the cluster DNS image. It binds port 53, so it runs as root.
pub fn dns(programs: &Programs, directory: &Path) -> Result<PathBuf> {
    let binary = programs.path("coredns");
    let archive = directory.join("coredns.tar");
    pack_as_root(&binary, "coredns", "docker.io/local/coredns:1", &archive)?;
    Ok(archive)
}

/// Packs a static binary at `path` as the image `reference`, which runs as root.
pub fn pack_as_root(binary: &Path, path: &str, reference: &str, archive: &Path) -> Result<()> {
    let image = Image {
        name: reference,
        binary,
        path,
        libraries: &[],
        user: "0:0",
    };
    write(&image, archive)
}

/// The image has no `ld.so.cache`, through which the host's loader may have found a library.
fn environment(image: &Image<'_>) -> Vec<String> {
    let directories = image
        .libraries
        .iter()
        .filter_map(|path| path.parent()?.to_str());
    let search_path = directories.collect::<Vec<_>>().join(":");
    let mut variables = vec!["PATH=/".to_owned()];
    if !search_path.is_empty() {
        variables.push(format!("LD_LIBRARY_PATH={search_path}"));
    }
    variables
}

/// Writes an image as an archive in the OCI layout, which `docker load` also reads.
fn write(image: &Image<'_>, archive: &Path) -> Result<()> {
    let layer = layer(image)?;
    let layer_digest = hex::encode(Sha256::digest(&layer));
    let config = json!({
        "architecture": architecture(image.binary)?,
        "os": "linux",
        "config": {
            "User": image.user,
            "Entrypoint": [format!("/{}", image.path)],
            "Env": environment(image),
            "WorkingDir": "/",
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{layer_digest}")]},
    });
    let config = config.to_string().into_bytes();
    // Docker's classic image store reads only this file, and every other program only the index.
    let docker_manifest = json!([{
        "Config": blob_path(&config),
        "RepoTags": [image.name],
        "Layers": [blob_path(&layer)],
    }]);
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": described(CONFIG_TYPE, &config),
        "layers": [described(LAYER_TYPE, &layer)],
    });
    let manifest = manifest.to_string().into_bytes();
    let mut entry = described(MANIFEST_TYPE, &manifest);
    entry["annotations"] = json!({
        "io.containerd.image.name": image.name,
        "org.opencontainers.image.ref.name": image.name.rsplit(':').next(),
    });
    let index = json!({"schemaVersion": 2, "manifests": [entry]});

    let unfinished = archive.with_extension(format!("{}.new", std::process::id()));
    let file = File::create(&unfinished).map_err(Error::file("create", &unfinished))?;
    let mut files = tar::Builder::new(BufWriter::new(file));
    // skopeo makes root the owner of a directory that has no entry, which fails for any other user.
    for directory in ["blobs/", "blobs/sha256/"] {
        append(&mut files, directory, &[], 0o755).map_err(Error::file("write", &unfinished))?;
    }
    let mut add = |name: &str, bytes: &[u8]| {
        append(&mut files, name, bytes, 0o644).map_err(Error::file("write", &unfinished))
    };
    add("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    add("index.json", index.to_string().as_bytes())?;
    add("manifest.json", docker_manifest.to_string().as_bytes())?;
    for blob in [&manifest, &config, &layer] {
        add(&blob_path(blob), blob)?;
    }
    files
        .into_inner()
        .and_then(|mut writer| writer.flush())
        .map_err(Error::file("write", &unfinished))?;
    std::fs::rename(&unfinished, archive).map_err(Error::file("rename", archive))
}

/// The architecture of an ELF binary, as OCI spells it.
pub(crate) fn architecture(binary: &Path) -> Result<&'static str> {
    let bytes = std::fs::read(binary).map_err(Error::file("read", binary))?;
    match ElfFile64::<Endianness>::parse(bytes.as_slice()).map(|elf| elf.architecture()) {
        Ok(Architecture::X86_64) => Ok("amd64"),
        Ok(Architecture::Aarch64) => Ok("arm64"),
        _ => Err(Error::Unexpected(format!(
            "{} is not an x86_64 or aarch64 ELF binary",
            binary.display()
        ))),
    }
}

/// The image's only layer, which holds just the binary and its libraries.
fn layer(image: &Image<'_>) -> Result<Vec<u8>> {
    let binary = std::fs::read(image.binary).map_err(Error::file("read", image.binary))?;
    let mut files = tar::Builder::new(Vec::with_capacity(binary.len() + 4096));
    for library in image.libraries {
        let path = library.to_string_lossy();
        std::fs::read(library)
            .and_then(|bytes| append(&mut files, path.trim_start_matches('/'), &bytes, 0o755))
            .map_err(Error::file("pack", library))?;
    }
    append(&mut files, image.path, &binary, 0o755)
        .and_then(|()| files.into_inner())
        .map_err(Error::file("pack", image.binary))
}

/// Adds a file to a tar archive, or a directory if `name` ends in a slash.
pub(crate) fn append<W: Write>(
    files: &mut tar::Builder<W>,
    name: &str,
    bytes: &[u8],
    mode: u32,
) -> std::io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes.len() as u64);
    header.set_mode(mode);
    if name.ends_with('/') {
        header.set_entry_type(tar::EntryType::Directory);
    }
    // Fixed metadata makes the image reproducible.
    header.set_mtime(0);
    header.set_uid(0);
    header.set_gid(0);
    header.set_cksum();
    files.append_data(&mut header, name, bytes)
}

fn blob_path(bytes: &[u8]) -> String {
    format!("blobs/sha256/{}", hex::encode(Sha256::digest(bytes)))
}

fn described(media_type: &str, bytes: &[u8]) -> Value {
    json!({
        "mediaType": media_type,
        "digest": format!("sha256:{}", hex::encode(Sha256::digest(bytes))),
        "size": bytes.len(),
    })
}

fn digest_of_file(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).map_err(Error::file("read", path))?;
    Ok(hex::encode(Sha256::digest(bytes))[..16].to_owned())
}
