//! Checks of the tree's structure, for the tests of the index.

use super::super::capacity::allocated;
use super::*;

impl Node {
    /// Asserts the invariants of a root, and returns its height.
    pub fn check(&self) -> usize {
        assert!(self.len() < INDEX_NODE_ITEMS_MAX);
        for at in 0..self.keys.len() {
            assert!(at == 0 || self.keys.get(at - 1) < self.keys.get(at));
            assert_eq!(self.keys.search(self.keys.get(at)), Ok(at));
        }
        let children = match &self.items {
            Items::Leaf(entries) => {
                assert_eq!(entries.len(), self.keys.len());
                assert!(!entries.iter().any(Versions::is_empty));
                let existing = entries.iter().filter(|entry| entry.exists()).count();
                assert_eq!(self.existing, existing as u64);
                assert!(
                    entries
                        .iter()
                        .all(|entry| entry.last_change() <= self.changed_until)
                );
                return 1;
            }
            Items::Branch(children) => children,
        };
        assert_eq!(children.len(), self.keys.len() + 1);
        let existing: u64 = children.iter().map(Self::existing).sum();
        assert_eq!(self.existing, existing);
        let height = children[0].check();
        for (at, child) in children.iter().enumerate() {
            assert!(child.len() >= INDEX_NODE_ITEMS_MIN, "{}", child.len());
            assert!(child.stable_from <= self.stable_from);
            assert!(child.changed_until <= self.changed_until);
            if at > 0 {
                assert_eq!(child.check(), height);
                assert_eq!(self.keys.get(at - 1), child.first_leaf().get(0));
            }
        }
        height + 1
    }

    /// The heap memory in use, by the allocator's size classes.
    pub fn allocated(&self) -> usize {
        match &self.items {
            Items::Leaf(entries) => {
                let spilled: usize = entries.iter().map(Versions::allocated).sum();
                self.keys.allocated(true) + allocated(entries) + spilled
            }
            Items::Branch(children) => {
                let below: usize = children.iter().map(Self::allocated).sum();
                self.keys.allocated(false) + allocated(children) + below
            }
        }
    }
}
