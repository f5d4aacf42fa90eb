//! One key's entry in the index. Most keys have one version, which needs no allocation.

use std::num::NonZeroU32;

use super::generations::Generations;
use super::{Located, Rev};
use crate::memory::Footprint;

/// The versions of a key. They are inline whenever they fit, so that the footprint is the same on
/// every node and after a restart.
#[derive(Debug)]
pub(super) enum Versions {
    Inline(Inline),
    Spilled(Box<Generations>),
}

const _: () = assert!(size_of::<Versions>() == 32);

/// At most one put and the deletion after it. The deletion has its place already, because deleting
/// all keys must work when memory is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inline {
    /// The revision of the put, or 0.
    put: i64,
    /// The revision of the deletion, or 0.
    deleted: i64,
    put_sub: u32,
    deleted_sub: u32,
    /// The revisions from the key's creation to the put.
    age: u32,
    version: NonZeroU32,
}

impl Inline {
    const EMPTY: Self = Self {
        put: 0,
        deleted: 0,
        put_sub: 0,
        deleted_sub: 0,
        age: 0,
        version: NonZeroU32::MIN,
    };

    fn of(generations: &Generations) -> Option<Self> {
        let (put, deletion) = generations.as_single()?;
        let mut inline = Self::EMPTY;
        if let Some(put) = put {
            inline = inline.with(put.modified, put.created, put.version)?;
        }
        deletion.map_or(Some(inline), |rev| inline.with(rev, 0, 0))
    }

    /// Adds a change if it fits. A deletion has version 0.
    fn with(mut self, rev: Rev, created: i64, version: i64) -> Option<Self> {
        if self.deleted != 0 || rev.main == 0 {
            return None;
        }
        if version == 0 {
            (self.deleted, self.deleted_sub) = (rev.main, rev.sub);
        } else if self.put == 0 {
            (self.put, self.put_sub) = (rev.main, rev.sub);
            self.age = rev.main.checked_sub(created)?.try_into().ok()?;
            self.version = NonZeroU32::new(version.try_into().ok()?)?;
        } else {
            return None;
        }
        Some(self)
    }

    fn located(&self) -> Option<Located> {
        (self.put != 0).then(|| Located {
            modified: Rev {
                main: self.put,
                sub: self.put_sub,
            },
            created: self.put - i64::from(self.age),
            version: self.version.get().into(),
        })
    }

    fn deletion(&self) -> Option<Rev> {
        (self.deleted != 0).then_some(Rev {
            main: self.deleted,
            sub: self.deleted_sub,
        })
    }

    /// See [`Generations::compact`].
    fn compact(&mut self, revision: i64, max: usize, dropped: &mut Vec<Rev>) -> bool {
        let Some(deletion) = self.deletion().filter(|rev| rev.main <= revision) else {
            return true;
        };
        if let Some(put) = self.located() {
            if dropped.len() >= max {
                return false;
            }
            dropped.push(put.modified);
            self.put = 0;
        }
        if deletion.main < revision {
            if dropped.len() >= max {
                return false;
            }
            dropped.push(deletion);
            self.deleted = 0;
        }
        true
    }
}

impl Versions {
    pub const EMPTY: Self = Self::Inline(Inline::EMPTY);

    pub fn at(&self, revision: i64) -> Option<Located> {
        match self {
            Self::Inline(one) if one.deleted != 0 && one.deleted <= revision => None,
            Self::Inline(one) => one.located().filter(|_| one.put <= revision),
            Self::Spilled(generations) => generations.at(revision),
        }
    }

    /// Whether the newest change is a put.
    pub fn exists(&self) -> bool {
        match self {
            Self::Inline(one) => one.put != 0 && one.deleted == 0,
            Self::Spilled(generations) => generations.exists(),
        }
    }

    /// The changes from the revision `from` on, in order.
    pub fn changes_from(&self, from: i64) -> impl Iterator<Item = Rev> {
        let (inline, spilled) = match self {
            Self::Inline(one) => (
                [one.located().map(|put| put.modified), one.deletion()],
                None,
            ),
            Self::Spilled(generations) => ([None; 2], Some(generations.changes_from(from))),
        };
        let inline = inline.into_iter().flatten();
        (inline.filter(move |rev| rev.main >= from)).chain(spilled.into_iter().flatten())
    }

    /// The revision of the newest change, or 0.
    pub fn last_change(&self) -> i64 {
        match self {
            Self::Inline(one) => one.put.max(one.deleted),
            Self::Spilled(generations) => generations.last_change(),
        }
    }

    pub fn put(&mut self, rev: Rev) -> Located {
        if !self.add_inline(rev, rev.main, 1) {
            return self.spill(|generations| generations.put(rev));
        }
        Located {
            modified: rev,
            created: rev.main,
            version: 1,
        }
    }

    /// Records a deletion. The key must exist.
    pub fn delete(&mut self, rev: Rev) {
        assert!(self.exists(), "only an existing key is deleted");
        self.restore(rev, 0, 0);
    }

    /// See [`Generations::restore`].
    pub fn restore(&mut self, rev: Rev, created: i64, version: i64) {
        if !self.add_inline(rev, created, version) {
            self.spill(|generations| generations.restore(rev, created, version));
        }
    }

    fn add_inline(&mut self, rev: Rev, created: i64, version: i64) -> bool {
        let Self::Inline(one) = self else {
            return false;
        };
        let added = one.with(rev, created, version);
        *one = added.unwrap_or(*one);
        added.is_some()
    }

    fn spill<T>(&mut self, change: impl FnOnce(&mut Generations) -> T) -> T {
        let one = match self {
            Self::Spilled(generations) => return change(generations),
            Self::Inline(one) => *one,
        };
        let mut generations = Box::<Generations>::default();
        if let Some(put) = one.located() {
            generations.restore(put.modified, put.created, put.version);
        }
        if let Some(deletion) = one.deletion() {
            generations.restore(deletion, 0, 0);
        }
        let changed = change(&mut generations);
        *self = Self::Spilled(generations);
        changed
    }

    /// See [`Generations::compact`].
    pub fn compact(&mut self, revision: i64, max: usize, dropped: &mut Vec<Rev>) -> bool {
        match self {
            Self::Inline(one) => one.compact(revision, max, dropped),
            Self::Spilled(generations) => {
                let all = generations.compact(revision, max, dropped);
                if let Some(one) = Inline::of(generations) {
                    *self = Self::Inline(one);
                }
                all
            }
        }
    }

    /// Whether compaction has removed every version.
    pub const fn is_empty(&self) -> bool {
        matches!(self, Self::Inline(one) if one.put == 0 && one.deleted == 0)
    }

    /// The memory of the index entry of `key`, without that of its versions.
    pub fn footprint(&self, key: &[u8]) -> Footprint {
        match self {
            Self::Inline(one) if one.put != 0 => Footprint::key(key, 0),
            Self::Inline(one) if one.deleted != 0 => Footprint::tombstone(key),
            Self::Inline(_) => Footprint::default(),
            Self::Spilled(generations) => Footprint::key(key, generations.count()),
        }
    }

    /// The heap memory in use.
    #[cfg(test)]
    pub fn allocated(&self) -> usize {
        match self {
            Self::Inline(_) => 0,
            Self::Spilled(generations) => generations.allocated(),
        }
    }
}
