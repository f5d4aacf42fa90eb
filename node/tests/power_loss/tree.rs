//! Files and directories in memory, with what a power loss leaves of them.
//!
//! Only what POSIX promises is durable: syncing a file covers neither its name nor another file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt as _;
use rand::rngs::StdRng;

const BLOCK_BYTES: usize = 4096;
/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// The chances for an unsynced change to survive. Each file and directory draws one.
const SURVIVAL: [f64; 5] = [0.0, 0.5, 0.8, 0.95, 1.0];

/// The number of a file or directory.
pub type Id = u32;
pub const ROOT: Id = 0;

type Block = Arc<[u8; BLOCK_BYTES]>;
/// Names that change atomically. `None` removes one.
pub type Names = Vec<(String, Option<Id>)>;

enum Change {
    Block(usize, Block),
    /// Apart from the blocks, so that a file can get its size without its data.
    Grow(usize),
    Truncate(usize),
    Names(Names),
}

#[derive(Clone, Default)]
pub struct Content {
    pub size: usize,
    pub entries: BTreeMap<String, Id>,
    blocks: BTreeMap<usize, Block>,
}

impl Content {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Block(number, block) => drop(self.blocks.insert(*number, Arc::clone(block))),
            Change::Grow(size) => self.size = self.size.max(*size),
            Change::Truncate(size) => {
                self.size = *size;
                self.blocks.split_off(&size.div_ceil(BLOCK_BYTES));
                if let Some(last) = self.blocks.get_mut(&(size / BLOCK_BYTES)) {
                    Arc::make_mut(last)[size % BLOCK_BYTES..].fill(0);
                }
            }
            Change::Names(names) => {
                for (name, id) in names {
                    self.entries.remove(name);
                    self.entries.extend(id.map(|id| (name.clone(), id)));
                }
            }
        }
    }

    fn block(&self, number: usize) -> &[u8; BLOCK_BYTES] {
        self.blocks
            .get(&number)
            .map_or(&[0; BLOCK_BYTES], |block| block)
    }

    pub fn read(&self, mut offset: usize, count: usize) -> Vec<u8> {
        let end = self.size.min(offset + count);
        let mut bytes = Vec::with_capacity(count);
        while offset < end {
            let rest = &self.block(offset / BLOCK_BYTES)[offset % BLOCK_BYTES..];
            bytes.extend_from_slice(&rest[..rest.len().min(end - offset)]);
            offset += rest.len();
        }
        bytes
    }
}

/// A file or a directory.
#[derive(Default)]
pub struct Inode {
    pub is_directory: bool,
    /// The path under which it was last named. A directory's ends with a slash.
    pub path: String,
    pub visible: Content,
    durable: Content,
    unsynced: Vec<Change>,
}

impl Inode {
    fn change(&mut self, change: Change) {
        self.visible.apply(&change);
        self.unsynced.push(change);
    }

    pub fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let number = offset / BLOCK_BYTES;
            let at = offset % BLOCK_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - at));
            let mut block = *self.visible.block(number);
            block[at..at + part.len()].copy_from_slice(part);
            self.change(Change::Block(number, Arc::new(block)));
            (offset, bytes) = (offset + part.len(), rest);
        }
        if offset > self.visible.size {
            self.change(Change::Grow(offset));
        }
    }

    pub fn truncate(&mut self, size: usize) {
        self.change(Change::Truncate(size));
    }

    pub fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            self.durable.apply(&change);
        }
    }

    /// Keeps a random subset of the unsynced changes. Only the changes to one name keep their order.
    fn lose_power(&mut self, random: &mut StdRng) {
        let survival = SURVIVAL[random.random_range(..SURVIVAL.len())];
        let mut lost_names = BTreeSet::new();
        for mut change in self.unsynced.drain(..) {
            let mut survives = random.random_bool(survival);
            match &mut change {
                Change::Names(names) => {
                    survives &= names.iter().all(|(name, _)| !lost_names.contains(name));
                    if !survives {
                        lost_names.extend(names.drain(..).map(|(name, _)| name));
                    }
                }
                Change::Block(number, block) if !random.random_bool(survival) => {
                    let at = random.random_range(..BLOCK_BYTES / SECTOR_BYTES) * SECTOR_BYTES;
                    let old = &self.durable.block(*number)[at..at + SECTOR_BYTES];
                    Arc::make_mut(block)[at..at + SECTOR_BYTES].copy_from_slice(old);
                }
                _ => {}
            }
            if survives {
                self.durable.apply(&change);
            }
        }
        self.durable.apply(&Change::Truncate(self.durable.size));
        self.visible = self.durable.clone();
    }
}

pub struct Tree(BTreeMap<Id, Inode>);

impl Default for Tree {
    fn default() -> Self {
        let root = Inode {
            is_directory: true,
            path: "/".to_owned(),
            ..Inode::default()
        };
        Self(BTreeMap::from([(ROOT, root)]))
    }
}

impl Tree {
    pub fn inode(&mut self, id: Id) -> &mut Inode {
        self.0
            .get_mut(&id)
            .expect("an inode exists until the power is lost")
    }

    pub fn create(&mut self, parent: Id, name: &str, is_directory: bool) -> Id {
        let id = self.0.keys().next_back().expect("the root exists") + 1;
        self.0.insert(
            id,
            Inode {
                is_directory,
                ..Inode::default()
            },
        );
        self.set_names(parent, vec![(name.to_owned(), Some(id))]);
        id
    }

    pub fn set_names(&mut self, parent: Id, names: Names) {
        for (name, id) in &names {
            if let Some(id) = id {
                self.set_path(parent, name, *id);
            }
        }
        self.inode(parent).change(Change::Names(names));
    }

    fn set_path(&mut self, parent: Id, name: &str, id: Id) {
        let slash = if self.inode(id).is_directory { "/" } else { "" };
        self.inode(id).path = format!("{}{name}{slash}", self.inode(parent).path);
    }

    pub fn sync_all(&mut self) {
        self.0.values_mut().for_each(Inode::sync);
    }

    pub fn lose_power(&mut self, random: &mut StdRng) {
        let mut reached = BTreeSet::new();
        let mut next = vec![ROOT];
        while let Some(id) = next.pop() {
            reached.insert(id);
            self.inode(id).lose_power(random);
            for (name, child) in self.inode(id).visible.entries.clone() {
                self.set_path(id, &name, child);
                next.push(child);
            }
        }
        self.0.retain(|id, _| reached.contains(id));
    }
}

mod tests;
