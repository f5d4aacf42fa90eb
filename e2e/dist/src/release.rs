//! `cargo xtask dist`: the files of a release, from which Standby installs without a checkout.

mod chart;
mod krew;
mod sbom;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::binaries::{self, Binaries, NODE, OPERATOR, PLUGIN};
use crate::cargo::{self, Profile};
use crate::images;
use crate::programs;
use standby_e2e_base::error::{Error, Result, ensure};
use standby_e2e_base::paths;
use standby_e2e_base::progress::Progress;

/// The version of the release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The options of `cargo xtask dist`.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// The directory to write to. It must be empty or absent.
    #[arg(long, value_name = "DIR", default_value = "dist")]
    pub out: PathBuf,
    /// The registry and path to which you will push the images, such as ghcr.io/OWNER. Default:
    /// none, for images that are loaded onto the hosts.
    #[arg(long, value_parser = parse_registry)]
    pub registry: Option<String>,
    /// The GitHub repository that will publish the release, such as `https://github.com/OWNER/NAME`.
    /// The krew manifest and the alerts link to it.
    #[arg(long, value_name = "URL", value_parser = parse_repository)]
    pub repository: Option<String>,
    /// Package the static standby-operator, standby-node and kubectl-standby in this directory
    /// instead of compiling them. Repeat it for each architecture.
    #[arg(long, value_name = "DIR")]
    pub binaries: Vec<PathBuf>,
}

impl Options {
    /// An image's name without its tag.
    fn image(&self, name: &str) -> String {
        match &self.registry {
            Some(registry) => format!("{registry}/{name}"),
            None => name.to_owned(),
        }
    }
}

pub(crate) fn parse_registry(text: &str) -> std::result::Result<String, String> {
    let text = text.trim_end_matches('/');
    let (host, path) = text.split_once('/').unwrap_or((text, "library"));
    let consists_of = |part: &str, others: &str| {
        let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        part.starts_with(is_valid) && part.chars().all(|c| is_valid(c) || others.contains(c))
    };
    // Container runtimes take any other first component for an account on Docker Hub.
    let is_host = consists_of(host, ".-:") && (host.contains(['.', ':']) || host == "localhost");
    if is_host && path.split('/').all(|part| consists_of(part, "._-")) {
        return Ok(text.to_owned());
    }
    Err("expected a host and an optional path in lower case, such as ghcr.io/owner".to_owned())
}

fn parse_repository(text: &str) -> std::result::Result<String, String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "./:_-~".contains(c);
    match text.trim_end_matches('/') {
        url if url.starts_with("https://") && url.chars().all(is_valid) => Ok(url.to_owned()),
        _ => Err("expected a URL such as https://github.com/OWNER/NAME".to_owned()),
    }
}

/// Writes the release and returns its files.
pub async fn run(options: &Options, progress: &Progress) -> Result<Vec<PathBuf>> {
    let out = &options.out;
    // Files of an earlier run would be published with this one.
    let is_used = std::fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some());
    ensure(!is_used, || {
        format!("--out {}: the directory is not empty", out.display())
    })?;
    let platforms = if options.binaries.is_empty() {
        let names = [OPERATOR, NODE, PLUGIN];
        cargo::compile(Profile::Release, images::PACKAGES, &names, progress).await?;
        binaries::read(&[Profile::Release.binary("")])?
    } else {
        binaries::read(&options.binaries)?
    };
    let helm = programs::helm(progress).await?;
    let sbom_tool = programs::prebuilt::crates_io(sbom::TOOL, sbom::TOOL_VERSION, progress).await?;
    std::fs::create_dir_all(out).map_err(Error::file("create", out))?;
    let mut files = chart::write(options, &platforms, &helm).await?;
    for platform in &platforms {
        files.extend(write_images(options, platform)?);
    }
    files.extend(krew::write(options, &platforms)?);
    files.extend(sbom::write(options, &platforms, &sbom_tool).await?);
    files.push(write_salvage_script(out)?);
    files.push(write_checksums(out, &files)?);
    Ok(files)
}

fn write_images(options: &Options, platform: &Binaries) -> Result<Vec<PathBuf>> {
    // The full name under which a kubelet looks for an image without a registry.
    let registry = options.registry.as_deref().unwrap_or("docker.io/library");
    let write = |name: &str| {
        let file = format!("{name}-{VERSION}-{}.tar", platform.architecture);
        let archive = options.out.join(file);
        let image = format!("{registry}/{name}:{VERSION}");
        images::pack_as(&platform.directory.join(name), name, &image, &archive)?;
        Ok(archive)
    };
    [OPERATOR, NODE].into_iter().map(write).collect()
}

/// Writes the script that the troubleshooting page runs.
fn write_salvage_script(out: &Path) -> Result<PathBuf> {
    let source = paths::repository().join("docs/scripts/salvage.sh");
    let script = std::fs::read(&source).map_err(Error::file("read", &source))?;
    write_file(out.join("salvage.sh"), script)
}

/// Writes `SHA256SUMS`, in the format of `sha256sum`.
fn write_checksums(out: &Path, files: &[PathBuf]) -> Result<PathBuf> {
    let mut text = String::new();
    for file in files {
        let name = file.file_name().unwrap_or_default().display();
        writeln!(text, "{}  {name}", sha256(file)?).expect("writing to a String succeeds");
    }
    write_file(out.join("SHA256SUMS"), text)
}

pub(crate) fn sha256(file: &Path) -> Result<String> {
    let bytes = std::fs::read(file).map_err(Error::file("read", file))?;
    Ok(hex::encode(Sha256::digest(bytes)))
}

fn write_file(path: PathBuf, contents: impl AsRef<[u8]>) -> Result<PathBuf> {
    std::fs::write(&path, contents).map_err(Error::file("write", &path))?;
    Ok(path)
}

#[cfg(test)]
mod tests;
