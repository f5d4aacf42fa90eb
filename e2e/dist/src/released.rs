//! Builds the chart and images of the last release from git history, for the upgrade tests.

use std::path::{Path, PathBuf};

use crate::cargo::{self, Profile, Workspace};
use crate::images;
use standby_e2e_base::command::run;
use standby_e2e_base::error::{Error, Result};
use standby_e2e_base::paths::{cache_directory, repository};
use standby_e2e_base::progress::Progress;

/// The commit of the last release, which is also the tag of its images.
pub const COMMIT: &str = "e625def4";

const BINARIES: [&str; 2] = ["standby-operator", "standby-node"];

/// The artifacts of a release.
pub struct Release {
    /// The directory of its Helm chart.
    pub chart: PathBuf,
    /// The archives of its operator and node images.
    pub images: Vec<PathBuf>,
}

/// Returns the release from the cache, building it first if necessary.
pub async fn build(progress: &Progress) -> Result<Release> {
    let directory = cache_directory().join("released").join(COMMIT);
    let workspace = Workspace {
        source: directory.join("source"),
        // Not this clone's directory, whose binaries later tests still use.
        target: directory.join("target"),
    };
    let archives = BINARIES.map(|name| directory.join(format!("{name}.tar")));
    // The archives are written last and atomically, so they mark a complete build.
    if !archives.iter().all(|archive| archive.exists()) {
        check_out(&workspace.source).await?;
        cargo::compile_workspace(&workspace, Profile::Fast, &BINARIES, &BINARIES, progress).await?;
        for (name, archive) in BINARIES.iter().zip(&archives) {
            let binary = workspace.binary(Profile::Fast, name);
            images::pack(&binary, name, COMMIT, archive)?;
        }
        let target = &workspace.target;
        std::fs::remove_dir_all(target).map_err(Error::file("remove", target))?;
    }
    Ok(Release {
        chart: workspace.source.join("charts/standby"),
        images: archives.into(),
    })
}

async fn check_out(destination: &Path) -> Result<()> {
    std::fs::create_dir_all(destination).map_err(Error::file("create", destination))?;
    let archive = destination.with_extension("tar");
    let repository = repository();
    let output = archive.to_string_lossy();
    let arguments = [
        "-C",
        &repository.to_string_lossy(),
        "archive",
        "-o",
        &output,
        COMMIT,
    ];
    run("git", &arguments).await.map_err(|error| {
        Error::Unexpected(format!(
            "cannot read the released commit {COMMIT} (in a shallow clone, run `git fetch \
             --unshallow`): {error}"
        ))
    })?;
    std::fs::File::open(&archive)
        .and_then(|file| tar::Archive::new(file).unpack(destination))
        .and_then(|()| std::fs::remove_file(&archive))
        .map_err(Error::file("unpack", &archive))
}
