//! ZODB's blob directories.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use standby_zeo_protocol::{Oid, Tid};

/// The file that names a directory's layout.
pub(crate) const LAYOUT_MARKER: &str = ".layout";

/// `FILE.blobs` unless a directory is given.
pub(crate) fn directory(given: Option<&Path>, file: &Path) -> PathBuf {
    given.map_or_else(|| file.with_added_extension("blobs"), Path::to_owned)
}

/// How blob files are arranged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// A directory level for each byte of the object ID.
    Bushy,
    /// One directory for each object.
    Lawn,
}

impl Layout {
    /// Reads the marker. Without one ZODB assumes lawn, but a bushy directory that was copied with
    /// a shell pattern has lost its marker too, and is recognized by its nesting.
    pub fn of(directory: &Path) -> io::Result<Self> {
        match fs::read_to_string(directory.join(LAYOUT_MARKER)) {
            Ok(marker) => match marker.trim() {
                "bushy" => Ok(Self::Bushy),
                "lawn" => Ok(Self::Lawn),
                other => Err(io::Error::other(format!("unknown blob layout {other:?}"))),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let is_lawn = directory.is_dir() && !directory.join("0x00/0x00").is_dir();
                Ok(if is_lawn { Self::Lawn } else { Self::Bushy })
            }
            Err(error) => Err(error),
        }
    }

    /// The file of a revision, relative to the blob directory.
    pub fn path(self, oid: Oid, tid: Tid) -> PathBuf {
        let directory: PathBuf = match self {
            Self::Bushy => oid
                .to_bytes()
                .iter()
                .map(|&byte| hex(byte.into()))
                .collect(),
            Self::Lawn => hex(oid.0).into(),
        };
        directory.join(hex(tid.0) + ".blob")
    }
}

/// ZODB's `oid_repr`: whole bytes, without leading zero bytes.
fn hex(id: u64) -> String {
    let bytes = id.checked_ilog2().unwrap_or(0) as usize / 8 + 1;
    format!("0x{id:0width$x}", width = bytes * 2)
}
