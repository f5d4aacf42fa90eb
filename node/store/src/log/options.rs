//! The settings of the log.

use super::error::LogError;
use crate::limits;

/// Log settings.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Size of one segment file in bytes: a multiple of 4096 from [`limits::SEGMENT_MIN_BYTES`] to
    /// [`limits::SEGMENT_MAX_BYTES`].
    pub segment_bytes: u64,
    /// Capacity in bytes of the cache of recent entries.
    pub cache_bytes: usize,
    /// Whether a background thread preallocates the next segment file. If not, the writer does it
    /// on demand, which suits tests that count disk accesses.
    pub preallocate: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: limits::SEGMENT_BYTES,
            cache_bytes: limits::CACHE_BYTES,
            preallocate: true,
        }
    }
}

impl LogOptions {
    pub(super) fn check(&self) -> Result<(), LogError> {
        let range = limits::SEGMENT_MIN_BYTES..=limits::SEGMENT_MAX_BYTES;
        if !range.contains(&self.segment_bytes) || !self.segment_bytes.is_multiple_of(4096) {
            return Err(LogError::SegmentSize(self.segment_bytes));
        }
        Ok(())
    }
}
