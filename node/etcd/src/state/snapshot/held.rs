//! How a chunk names the records that its receiver already holds: a run-length encoded list of
//! their revisions, and a digest of their contents.

use xxhash_rust::xxh3::Xxh3;

use crate::limits::SNAPSHOT_HELD_RECORDS_MAX;
use crate::state::index::Rev;

const ORIGIN: Rev = Rev { main: 0, sub: 0 };

/// Encodes ascending revisions as triples: the increase of `main`, the increase of `sub` (from 0 in
/// a new revision), and how often that step repeats.
pub(super) fn encode(revs: &[Rev]) -> Vec<u64> {
    let mut steps = Vec::new();
    let mut last = ORIGIN;
    for rev in revs {
        let main = rev.main.abs_diff(last.main);
        let sub = u64::from(rev.sub - if main == 0 { last.sub } else { 0 });
        match &mut steps[..] {
            [.., last_main, last_sub, count] if (*last_main, *last_sub) == (main, sub) => {
                *count += 1;
            }
            _ => steps.extend([main, sub, 1]),
        }
        last = *rev;
    }
    steps
}

/// Reverses [`encode`]. Returns `None` if the list is malformed or too long.
pub(super) fn decode(steps: &[u64]) -> Option<Vec<Rev>> {
    let (triples, []) = steps.as_chunks() else {
        return None;
    };
    let mut revs = Vec::new();
    let mut last = ORIGIN;
    for &[main, sub, count] in triples {
        for _ in 0..count {
            let base = if main == 0 { last.sub } else { 0 };
            let rev = Rev {
                main: last.main.checked_add_unsigned(main)?,
                sub: base.checked_add(u32::try_from(sub).ok()?)?,
            };
            if rev <= last || revs.len() == SNAPSHOT_HELD_RECORDS_MAX {
                return None;
            }
            revs.push(rev);
            last = rev;
        }
    }
    Some(revs)
}

/// A digest of pairs, in the order in which they were added.
#[derive(Default)]
pub(super) struct Digest(Xxh3);

impl Digest {
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.0.update(key);
        self.0.update(&(value.len() as u64).to_be_bytes());
        self.0.update(value);
    }

    pub fn finish(&self) -> u64 {
        self.0.digest()
    }
}

#[cfg(test)]
mod tests;
