//! Stands in for `protoc`, which the build script of `etcd-client` runs, so that users need not
//! install it. xtask behaves like this when it is started under that name.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Parser;

const NAME: &str = "protoc";

/// The arguments that prost-build passes.
#[derive(Parser)]
#[command(rename_all = "snake_case")]
struct Arguments {
    #[arg(long)]
    include_imports: bool,
    #[arg(long)]
    include_source_info: bool,
    #[arg(short)]
    output: PathBuf,
    #[arg(short = 'I')]
    includes: Vec<PathBuf>,
    files: Vec<PathBuf>,
}

pub fn is_invoked() -> bool {
    std::env::args_os()
        .next()
        .is_some_and(|program| Path::new(&program).ends_with(NAME))
}

pub fn run() -> Result<()> {
    let arguments = Arguments::parse();
    let descriptors = protox::Compiler::new(&arguments.includes)?
        .include_imports(arguments.include_imports)
        .include_source_info(arguments.include_source_info)
        .open_files(&arguments.files)?
        .encode_file_descriptor_set();
    std::fs::write(&arguments.output, descriptors).context("cannot write the descriptors")
}

/// The value for `PROTOC`: the user's, or else a hard link to xtask, which lasts while cargo
/// replaces the original. `None` leaves the search in PATH to the build script.
pub fn path() -> Option<PathBuf> {
    std::env::var_os("PROTOC").map(PathBuf::from).or_else(|| {
        let xtask = std::env::current_exe().ok()?;
        let link = xtask.with_file_name(NAME);
        (link.exists() || std::fs::hard_link(xtask, &link).is_ok()).then_some(link)
    })
}
