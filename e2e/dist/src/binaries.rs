//! Checks the binaries of a release before they are packaged.

use std::path::{Path, PathBuf};

use object::elf::PT_INTERP;
use object::read::elf::{ElfFile64, ProgramHeader as _};

use crate::images;
use standby_e2e_base::error::{Error, Result, ensure};

pub(crate) const OPERATOR: &str = "standby-operator";
pub(crate) const NODE: &str = "standby-node";
pub(crate) const PLUGIN: &str = "kubectl-standby";

/// A directory with the three static binaries of one architecture.
#[derive(Debug)]
pub(crate) struct Binaries {
    pub(crate) directory: PathBuf,
    /// As OCI and krew spell it.
    pub(crate) architecture: &'static str,
}

/// Checks that each directory is complete and has an architecture of its own.
pub(crate) fn read(directories: &[PathBuf]) -> Result<Vec<Binaries>> {
    let mut found: Vec<Binaries> = Vec::new();
    for directory in directories {
        let shown = directory.display();
        let architecture = inspect(&directory.join(OPERATOR))?;
        for name in [NODE, PLUGIN] {
            let other = inspect(&directory.join(name))?;
            ensure(other == architecture, || {
                format!("{shown}: {OPERATOR} is for {architecture}, but {name} is for {other}")
            })?;
        }
        let is_new = found.iter().all(|other| other.architecture != architecture);
        ensure(is_new, || {
            format!("{shown}: an earlier --binaries is also for {architecture}")
        })?;
        found.push(Binaries {
            directory: directory.clone(),
            architecture,
        });
    }
    Ok(found)
}

/// Returns the architecture of a static binary. The images have no dynamic loader.
pub(crate) fn inspect(binary: &Path) -> Result<&'static str> {
    let architecture = images::architecture(binary)?;
    let bytes = std::fs::read(binary).map_err(Error::file("read", binary))?;
    let shown = binary.display();
    let elf: ElfFile64<'_> = ElfFile64::parse(bytes.as_slice())
        .map_err(|error| Error::Unexpected(format!("{shown}: {error}")))?;
    let mut headers = elf.elf_program_headers().iter();
    let is_dynamic = headers.any(|header| header.p_type(elf.endian()) == PT_INTERP);
    ensure(!is_dynamic, || {
        format!("{shown} is dynamically linked: build it with -C target-feature=+crt-static")
    })?;
    Ok(architecture)
}
