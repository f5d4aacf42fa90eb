//! Verifies stored files against their checksums while they are in use.

mod reader;
mod scan;

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use rustix::io::Errno;

pub use reader::{ScrubReader, damage};
pub use scan::Scan;

/// A set of files that can be verified in the order of a numeric key.
pub trait Scrubbable {
    /// The size of the files, as far as it is known without reading them.
    fn bytes(&self) -> u64;

    /// Verifies the data with these keys. Data that is written meanwhile may be omitted.
    ///
    /// # Errors
    /// If `scan` interrupts, or a file cannot be read for a reason other than damage.
    /// [`io::ErrorKind::Interrupted`] means that other files have replaced these.
    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()>;
}

/// Verifies one file, which may be moved, removed or reused meanwhile. It counts as damaged only if
/// it fails twice and `is_live` after each failure. Returns `false` if it failed and is not live.
pub fn check_file(
    scan: &mut dyn Scan,
    key: u64,
    path: impl Fn() -> PathBuf,
    mut verify: impl FnMut(&mut ScrubReader<'_>) -> io::Result<()>,
    is_live: impl Fn() -> io::Result<bool>,
) -> io::Result<bool> {
    for is_last in [false, true] {
        let path = path();
        let verified = ScrubReader::open(&path, scan).and_then(|mut file| verify(&mut file));
        let Err(error) = verified else { break };
        if !is_damage(&error) {
            return Err(io::Error::other(format!("{}: {error}", path.display())));
        }
        if !is_live()? {
            return Ok(false);
        }
        if is_last {
            scan.damaged(key, &path, &error);
        }
    }
    Ok(true)
}

/// Whether data is wrong, missing or unreadable, as opposed to a lack of permissions or resources.
fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    match Errno::from_io_error(error) {
        // Direct reads return the block layer's medium and integrity errors unchanged.
        Some(Errno::IO | Errno::BADMSG | Errno::NODATA | Errno::ILSEQ) => true,
        #[cfg(target_os = "linux")]
        Some(Errno::UCLEAN) => true,
        _ => matches!(error.kind(), InvalidData | NotFound | UnexpectedEof),
    }
}

#[cfg(test)]
mod tests;
