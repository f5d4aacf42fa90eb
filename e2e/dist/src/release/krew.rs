//! The plugin's archives and their krew manifest.

use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use super::{Options, VERSION, sha256, write_file};
use crate::binaries::{Binaries, PLUGIN};
use crate::images;
use standby_e2e_base::error::{Error, Result};
use standby_e2e_base::paths;

/// Writes an archive for each platform, and the manifest.
pub(super) fn write(options: &Options, platforms: &[Binaries]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut entries = Vec::new();
    for platform in platforms {
        let name = format!("{PLUGIN}-{VERSION}-linux-{}.tar.gz", platform.architecture);
        let bytes = archive(&platform.directory.join(PLUGIN))?;
        let file = write_file(options.out.join(&name), bytes)?;
        // Without a repository, `kubectl krew install --archive` replaces the download.
        let uri = match &options.repository {
            Some(repository) => format!("{repository}/releases/download/v{VERSION}/{name}"),
            None => name,
        };
        entries.push(json!({
            "selector": {"matchLabels": {"os": "linux", "arch": platform.architecture}},
            "uri": uri,
            "sha256": sha256(&file)?,
            "bin": PLUGIN,
        }));
        files.push(file);
    }
    let mut manifest = json!({
        "apiVersion": "krew.googlecontainertools.github.com/v1alpha2",
        "kind": "Plugin",
        "metadata": {"name": "standby"},
        "spec": {
            "version": format!("v{VERSION}"),
            "shortDescription": "Inspect and operate Standby clusters",
            "description": "Shows the status of Standby's replicated etcd and ZEO clusters, and \
                requests switchovers, promotions and other operations.",
            "platforms": entries,
        },
    });
    if let Some(repository) = &options.repository {
        manifest["spec"]["homepage"] = json!(repository);
    }
    let manifest = serde_yaml::to_string(&manifest)?;
    files.push(write_file(options.out.join("krew-standby.yaml"), manifest)?);
    Ok(files)
}

/// The plugin and the license as a gzipped tar file.
fn archive(plugin: &Path) -> Result<Vec<u8>> {
    let license = paths::repository().join("LICENSE");
    let mut files = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, path, mode) in [(PLUGIN, plugin, 0o755), ("LICENSE", &license, 0o644)] {
        let bytes = std::fs::read(path).map_err(Error::file("read", path))?;
        images::append(&mut files, name, &bytes, mode).map_err(Error::file("pack", path))?;
    }
    let packed = files.into_inner().and_then(GzEncoder::finish);
    packed.map_err(Error::file("pack", plugin))
}
