//! Stands in for `protoc`, which the build script of `etcd-client` runs, so that users need not
//! install it. xtask behaves like this when it is started under that name, or with that name as its
//! first argument.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Parser;

const NAME: &str = "protoc";
/// The default for `PROTOC` in `.cargo/config.toml`. It compiles xtask a second time.
const SCRIPT: &str = "xtask/protoc.sh";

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

/// The command line from the name `protoc` on, if xtask was started as that program.
pub fn command_line() -> Option<Vec<OsString>> {
    let mut first_two = std::env::args_os().take(2);
    let start = first_two.position(|word| Path::new(&word).ends_with(NAME))?;
    Some(std::env::args_os().skip(start).collect())
}

pub fn run(command_line: Vec<OsString>) -> Result<()> {
    let arguments = Arguments::parse_from(command_line);
    let descriptors = protox::Compiler::new(&arguments.includes)?
        .include_imports(arguments.include_imports)
        .include_source_info(arguments.include_source_info)
        .open_files(&arguments.files)?
        .encode_file_descriptor_set();
    std::fs::write(&arguments.output, descriptors).context("cannot write the descriptors")
}

/// The value for `PROTOC`: the user's, or else a hard link to xtask, which lasts while cargo
/// replaces the original. `None` leaves the choice to cargo.
pub fn path() -> Option<PathBuf> {
    let inherited = std::env::var_os("PROTOC").map(PathBuf::from);
    inherited
        .filter(|path| !path.ends_with(SCRIPT))
        .or_else(|| {
            let xtask = std::env::current_exe().ok()?;
            let link = xtask.with_file_name(NAME);
            (link.exists() || std::fs::hard_link(xtask, &link).is_ok()).then_some(link)
        })
}
