//! The command line of the packaging. `cargo xtask` runs it.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use standby_dist::{install, release};
use standby_e2e_base::error::exit_code;
use standby_e2e_base::progress::Progress;

/// Packages and installs Standby.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    /// Has no effect here, but scripts pass it to every command.
    #[arg(long, global = true, hide = true, default_value_t = 0)]
    number: u8,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Write the files of a release: the chart, install.yaml, the images, the plugin and SBOMs.
    Dist(release::Options),
    /// Generate the custom resource definitions and the API reference from the Rust types.
    #[cfg(feature = "crds")]
    Crds {
        /// Do not write; fail if the files are out of date.
        #[arg(long)]
        check: bool,
    },
    /// Build and push the images, install or upgrade the chart in a Kubernetes context, and install
    /// the kubectl plugin.
    Install(install::Options),
}

#[tokio::main]
async fn main() -> ExitCode {
    exit_code(Box::pin(run(Arguments::parse())).await)
}

async fn run(arguments: Arguments) -> Result<()> {
    let progress = Progress::new();
    match arguments.task {
        #[cfg(feature = "crds")]
        Task::Crds { check } => crds(check)?,
        Task::Install(options) => install::run(&options, &progress).await?,
        Task::Dist(options) => {
            for file in release::run(&options, &progress).await? {
                progress.println(&file.display().to_string());
            }
        }
    }
    Ok(())
}

/// Writes the files that are generated from the CRD types, or checks that they are up to date.
#[cfg(feature = "crds")]
fn crds(check: bool) -> Result<()> {
    use anyhow::{Context, ensure};
    use standby_dist::values_schema;
    use standby_e2e_base::paths;

    let mut files = standby_api::crds::generated_files();
    files.push((values_schema::FILE.to_owned(), values_schema::generate()));
    for (file, text) in files {
        let path = paths::repository().join(file);
        if check {
            let found = std::fs::read_to_string(&path).unwrap_or_default();
            ensure!(
                found == text,
                "{} is stale: run `cargo xtask crds`",
                path.display()
            );
        } else {
            std::fs::write(&path, &text).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}
