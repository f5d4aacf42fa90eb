//! The event queue, ordered by time and then by insertion. Simulated time jumps from one event to
//! the next.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// An event's time, sequence number and slot, packed so that the heap compares them without
/// branching.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(u128);

impl Key {
    fn new(at: u64, sequence: u32, slot: u32) -> Self {
        Self(u128::from(at) << 64 | u128::from(sequence) << 32 | u128::from(slot))
    }

    #[allow(clippy::cast_possible_truncation, reason = "extracts bit fields")]
    fn parts(self) -> (u64, u32, u32) {
        ((self.0 >> 64) as u64, (self.0 >> 32) as u32, self.0 as u32)
    }
}

/// A priority queue of future events.
#[derive(Debug)]
pub struct Queue<E> {
    heap: BinaryHeap<Reverse<Key>>,
    slots: Vec<Option<E>>,
    free: Vec<u32>,
    sequence: u32,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            sequence: 0,
        }
    }
}

impl<E> Queue<E> {
    /// Schedules `event` at time `at`.
    pub fn push(&mut self, at: u64, event: E) {
        let slot = if let Some(slot) = self.free.pop() {
            self.slots[slot as usize] = Some(event);
            slot
        } else {
            self.slots.push(Some(event));
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 events are queued")
        };
        self.sequence += 1;
        self.heap.push(Reverse(Key::new(at, self.sequence, slot)));
    }

    /// Removes the next event and returns its time, its sequence number and the event.
    pub fn pop(&mut self) -> Option<(u64, u64, E)> {
        let (at, sequence, slot) = self.heap.pop()?.0.parts();
        self.free.push(slot);
        let event = self.slots[slot as usize].take();
        Some((
            at,
            u64::from(sequence),
            event.expect("every key in the heap has a filled slot"),
        ))
    }

    /// The time of the next event.
    pub fn next_at(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(key)| key.parts().0)
    }
}
