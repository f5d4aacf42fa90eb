//! Verifies the log's segments, by their numbers.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::frame::{FrameError, check_frame};
use super::reader::LogReader;
use super::segment::{FRAMES_START, Header, segment_name};
use crate::scrub::{Scan, ScrubReader, Scrubbable, check_file, damage};

/// The files of an open log.
#[derive(Clone, Debug)]
pub struct LogFiles {
    /// The log.
    pub log: LogReader,
    /// Its directory.
    pub dir: PathBuf,
}

impl LogFiles {
    /// Each segment's header, and the end of its frames.
    fn segments(&self) -> Vec<(Header, u64)> {
        let state = self.log.state.read();
        let segments = state.segments.iter();
        segments
            .map(|segment| (segment.header, segment.end.into()))
            .collect()
    }
}

impl Scrubbable for LogFiles {
    fn bytes(&self) -> u64 {
        self.segments().iter().map(|(_, end)| end).sum()
    }

    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()> {
        for (header, end) in self.segments() {
            if keys.contains(&header.id) {
                scan.reached(header.id);
                let path = || self.dir.join(segment_name(header.id));
                // The file is not pinned, so that the writer can recycle it on a full disk.
                let is_live = || Ok(self.segments().iter().any(|(listed, _)| *listed == header));
                check_file(
                    scan,
                    header.id,
                    path,
                    |file| verify(file, &header, end),
                    is_live,
                )?;
            }
        }
        Ok(())
    }
}

fn verify(file: &mut ScrubReader<'_>, header: &Header, end: u64) -> io::Result<()> {
    let mut bytes = Vec::new();
    let context = header.context();
    file.fill(&mut bytes, FRAMES_START as usize)?;
    if !header.is_in(&bytes) {
        return Err(damage("both copies of the header are invalid"));
    }
    while file.offset() < end {
        let at = file.offset();
        bytes.clear();
        while let Err(error) = check_frame(context, &bytes) {
            match error {
                FrameError::Short { needed } if at + needed as u64 <= end => {
                    file.fill(&mut bytes, needed)?;
                }
                error => return Err(damage(format!("at byte {at}: {error}"))),
            }
        }
    }
    Ok(())
}
