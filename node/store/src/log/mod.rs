//! The write-ahead log. It is the only data synced on the write path, and the rest of the volume
//! can be rebuilt from it.
//!
//! A log is a chain of segment files in one directory (see `docs/dev/disk-format.md`). One
//! [`LogWriter`] appends, syncs, truncates and releases; any number of [`LogReader`]s read
//! concurrently. The log does not know which entries are committed.
//!
//! After [`LogError::Io`] the process must exit, because only recovery can tell what reached the
//! disk.

mod cache;
mod clock;
mod error;
mod frame;
mod open;
mod options;
mod reader;
mod recovered;
mod recovery;
mod scrub;
mod segment;
mod segment_pool;
mod sync_mark;
mod writer;

pub use clock::ClockEntry;
pub use error::{Damage, LogError};
pub use frame::{
    FRAME_ALIGN_BYTES, FRAME_HEADER_BYTES, Frame, FrameContext, FrameError, decode_frame,
    encode_frame, frame_bytes,
};
pub use open::{ExaminedLog, Log};
pub use options::LogOptions;
pub use reader::LogReader;
pub use recovered::{Recovered, TornTail};
pub use recovery::salvage::Salvaged;
pub use scrub::LogFiles;
pub use segment::FRAMES_START;
pub use writer::LogWriter;
