//! Verifies the segments, including their dead records and their footers.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::list::Segment;
use super::{Segments, format};
use crate::scrub::{Scan, ScrubReader, Scrubbable, check_file, damage};

/// The key of segment 0. The tables' keys are below it.
const FIRST_KEY: u64 = 1 << 48;

/// The files of a database of segments.
struct Files {
    segments: Arc<Segments>,
    tables: Box<dyn Scrubbable>,
}

impl Segments {
    /// The segments, after the `tables` of their list and the hot keys.
    pub fn files(self: Arc<Self>, tables: Box<dyn Scrubbable>) -> Box<dyn Scrubbable> {
        Box::new(Files {
            segments: self,
            tables,
        })
    }
}

impl Files {
    /// The segment with the lowest of these keys. Only it is pinned, so that others can be collected.
    fn first(&self, keys: &RangeInclusive<u64>) -> Option<Arc<Segment>> {
        let list = self.segments.list();
        let within = list
            .iter()
            .filter(|it| keys.contains(&(FIRST_KEY + it.file.id)));
        within.min_by_key(|it| it.file.id).cloned()
    }
}

fn verify(segment: &Segment, file: &mut ScrubReader<'_>) -> io::Result<()> {
    let records = segment.index.entries().map(|it| (it.offset, it.bytes()));
    let footer = segment.footer.into_iter();
    let mut block = Vec::new();
    for (offset, bytes) in records.chain(footer.flat_map(|it| it.blocks(segment.index.bytes()))) {
        block.clear();
        file.fill(&mut block, bytes)?;
        if format::verify_block((segment.file.id, offset), &block).is_none() {
            return Err(damage(format!(
                "the data at byte {offset} has a wrong checksum"
            )));
        }
    }
    Ok(())
}

impl Scrubbable for Files {
    fn bytes(&self) -> u64 {
        let segments: u64 = self.segments.list().iter().map(|it| it.file_bytes()).sum();
        self.tables.bytes() + segments
    }

    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()> {
        self.tables.scrub(keys.clone(), scan)?;
        // Later segments are left out, so that a pass ends under any load.
        let last = (*keys.end()).min(FIRST_KEY + self.segments.dir.next_id());
        let mut next = *keys.start();
        while let Some(segment) = self.first(&(next..=last)) {
            let key = FIRST_KEY + segment.file.id;
            scan.reached(key);
            // A collection verifies the records that it keeps.
            let is_live = || Ok(self.first(&(key..=key)).is_some());
            let path = || segment.file.path.clone();
            check_file(scan, key, path, |it| verify(&segment, it), is_live)?;
            next = key + 1;
        }
        Ok(())
    }
}
