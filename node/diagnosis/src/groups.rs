//! Groups keys by prefix, and sums up figures by group in bounded memory.
//!
//! When the table is full, the lighter half of its groups is merged into a remainder. So the total
//! stays exact, and a heavy group survives however many light ones come before it. If a merged group
//! is counted again, its new row lacks what went into the remainder.

use std::collections::HashMap;

use crate::limits::{DEPTH_DEFAULT, NAME_BYTES_MAX};
use crate::text::shorten;

/// Which keys count, and how they are grouped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grouping {
    /// Only keys with this prefix count.
    pub prefix: Vec<u8>,
    /// The number of segments after the prefix that name a group. A segment ends in `/`.
    pub depth: usize,
}

impl Default for Grouping {
    fn default() -> Self {
        Self {
            prefix: Vec::new(),
            depth: DEPTH_DEFAULT,
        }
    }
}

impl Grouping {
    /// Checks a prefix that a user gave.
    pub fn check_prefix(prefix: Vec<u8>) -> Result<Vec<u8>, String> {
        match prefix.len() {
            0..=NAME_BYTES_MAX => Ok(prefix),
            bytes => Err(format!(
                "must have at most {NAME_BYTES_MAX} bytes, but has {bytes}"
            )),
        }
    }

    /// The group of `key`, if it counts. A key without a complete segment is its own group.
    pub fn group<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let key = shorten(key);
        let rest = key.strip_prefix(&self.prefix[..])?;
        // A leading slash ends no segment.
        let ends = (1..rest.len()).filter(|index| rest[*index] == b'/');
        let end = ends.take(self.depth).last();
        Some(end.map_or(key, |end| &key[..=self.prefix.len() + end]))
    }
}

/// The figures of a group.
pub(crate) trait Figures: Copy + Default {
    fn add(&mut self, other: &Self);
    /// Heavier groups are listed first, and are kept when the table is full.
    fn weight(&self) -> u64;
}

#[derive(Debug)]
pub(crate) struct Groups<F> {
    by_name: HashMap<Box<[u8]>, F>,
    capacity: usize,
    /// The sum of the groups that are no longer in the table.
    pub rest: F,
    /// Whether any group was moved into the remainder.
    pub overflowed: bool,
}

impl<F: Figures> Groups<F> {
    pub fn new(capacity: usize) -> Self {
        Self {
            by_name: HashMap::new(),
            capacity,
            rest: F::default(),
            overflowed: false,
        }
    }

    pub fn add(&mut self, name: &[u8], figures: &F) {
        if let Some(group) = self.by_name.get_mut(name) {
            return group.add(figures);
        }
        if self.by_name.len() >= self.capacity {
            let kept = self.take_heaviest(self.capacity / 2);
            self.by_name.extend(kept);
            self.overflowed = true;
        }
        self.by_name.insert(name.into(), *figures);
    }

    /// Empties the table. Returns its `count` heaviest groups in order, and adds the others to the
    /// remainder.
    pub fn take_heaviest(&mut self, count: usize) -> Vec<(Box<[u8]>, F)> {
        let mut all: Vec<_> = self.by_name.drain().collect();
        all.sort_unstable_by(|(name, figures), (other_name, other)| {
            let heaviest_first = other.weight().cmp(&figures.weight());
            heaviest_first.then_with(|| name.cmp(other_name))
        });
        for (_, figures) in all.drain(count.min(all.len())..) {
            self.rest.add(&figures);
        }
        all
    }
}

#[cfg(test)]
mod tests;
