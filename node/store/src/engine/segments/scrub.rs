//! Verifies the segments, including their dead records and their footers.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::list::Segment;
use super::{Segments, format};
use crate::scrub::{Scan, ScrubReader, Scrubbable, check_file, damage};

/// The scrub key of segment 0. The keys of the store's tables are below it.
const FIRST_KEY: u64 = 1 << 48;

/// The files of a database of segments.
struct Files {
    segments: Arc<Segments>,
    tables: Box<dyn Scrubbable>,
}

impl Segments {
    /// The files to scrub: first the store's `tables`, and then the segments.
    pub fn files(self: Arc<Self>, tables: Box<dyn Scrubbable>) -> Box<dyn Scrubbable> {
        Box::new(Files {
            segments: self,
            tables,
        })
    }
}

impl Files {
    /// The segment with the lowest scrub key in `keys`. The scrub holds one segment at a time, so that
    /// the files of the others can be removed.
    fn first(&self, keys: &RangeInclusive<u64>) -> Option<Arc<Segment>> {
        let list = self.segments.list();
        let within = list
            .iter()
            .filter(|segment| keys.contains(&(FIRST_KEY + segment.file.id)));
        within.min_by_key(|segment| segment.file.id).cloned()
    }
}

fn verify(segment: &Segment, file: &mut ScrubReader<'_>) -> io::Result<()> {
    let records = segment
        .index
        .entries()
        .map(|entry| (entry.offset, entry.bytes()));
    let footer = segment.footer.into_iter();
    let mut block = Vec::new();
    for (offset, bytes) in
        records.chain(footer.flat_map(|footer| footer.blocks(segment.index.bytes())))
    {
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
        self.tables.bytes() + self.segments.list().file_bytes()
    }

    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()> {
        self.tables.scrub(keys.clone(), scan)?;
        // Segments that are created from now on are left out, so that a pass ends under any load.
        let last = (*keys.end()).min(FIRST_KEY + self.segments.dir.next_id());
        let mut next = *keys.start();
        while let Some(segment) = self.first(&(next..=last)) {
            let key = FIRST_KEY + segment.file.id;
            scan.reached(key);
            // Damage in a segment that was collected meanwhile does not matter, because a collection
            // verifies the records that it copies.
            let is_live = || Ok(self.first(&(key..=key)).is_some());
            let path = || segment.file.path.clone();
            check_file(scan, key, path, |file| verify(&segment, file), is_live)?;
            next = key + 1;
        }
        Ok(())
    }
}
