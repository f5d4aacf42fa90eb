//! The set of visited states, as 64-bit fingerprints with a parent link each. It uses open
//! addressing over atomics, so threads insert without locks.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The initial number of slots.
const SLOTS_MIN: usize = 1 << 16;
/// The load factor, in percent, above which the table grows.
const LOAD_PERCENT_MAX: usize = 70;

/// The result of an insertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inserted {
    /// The key was not present.
    New,
    /// The key was already present.
    Known,
}

#[derive(Debug)]
struct Slot {
    key: AtomicU64,
    parent: AtomicU64,
}

/// Fingerprints and their parents.
#[derive(Debug)]
pub struct Table {
    slots: Vec<Slot>,
    used: AtomicUsize,
}

fn empty(count: usize) -> Vec<Slot> {
    let slot = || Slot {
        key: AtomicU64::new(0),
        parent: AtomicU64::new(0),
    };
    std::iter::repeat_with(slot).take(count).collect()
}

impl Default for Table {
    fn default() -> Self {
        Self {
            slots: empty(SLOTS_MIN),
            used: AtomicUsize::new(0),
        }
    }
}

impl Table {
    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether the table has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of slots. Each takes 16 bytes.
    #[must_use]
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    fn start(&self, key: u64) -> usize {
        // The high bits select the slot. The table's size is a power of two.
        let bits = self.slots.len().trailing_zeros();
        usize::try_from(key >> (64 - bits)).expect("a slot index fits in usize")
    }

    /// Inserts `key`, which was reached from `parent`.
    ///
    /// # Panics
    /// If the table is full because [`Table::reserve`] was given too small a number.
    pub fn insert(&self, key: u64, parent: u64) -> Inserted {
        let mask = self.slots.len() - 1;
        let mut at = self.start(key);
        for _ in 0..self.slots.len() {
            let slot = &self.slots[at];
            match slot
                .key
                .compare_exchange(0, key, Ordering::Relaxed, Ordering::Relaxed)
            {
                Ok(_) => {
                    slot.parent.store(parent, Ordering::Relaxed);
                    self.used.fetch_add(1, Ordering::Relaxed);
                    return Inserted::New;
                }
                Err(existing) if existing == key => return Inserted::Known,
                Err(_) => at = (at + 1) & mask,
            }
        }
        panic!("the table of visited states is full");
    }

    /// The parent of `key`, or `None` if the key is absent.
    #[must_use]
    pub fn parent(&self, key: u64) -> Option<u64> {
        let mask = self.slots.len() - 1;
        let mut at = self.start(key);
        loop {
            let slot = &self.slots[at];
            match slot.key.load(Ordering::Relaxed) {
                0 => return None,
                existing if existing == key => return Some(slot.parent.load(Ordering::Relaxed)),
                _ => at = (at + 1) & mask,
            }
        }
    }

    /// Reserves capacity for `more` additional keys.
    pub fn reserve(&mut self, more: usize) {
        let wanted = (self.len() + more) * 100 / LOAD_PERCENT_MAX;
        let count = wanted.next_power_of_two();
        if count <= self.slots.len() {
            return;
        }
        let larger = Self {
            slots: empty(count),
            used: AtomicUsize::new(0),
        };
        for slot in std::mem::take(&mut self.slots) {
            let key = slot.key.into_inner();
            if key != 0 {
                larger.insert(key, slot.parent.into_inner());
            }
        }
        *self = larger;
    }
}

#[cfg(test)]
mod tests;
