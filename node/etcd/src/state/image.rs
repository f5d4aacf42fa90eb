//! A consistent view of the whole state, without the versions that a compaction has yet to delete.
//! It is the same on all nodes at the same position, so hashes and etcd snapshots are built on it.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use standby_store::engine::{EngineSnapshot, Pair};

use super::core::{NOT_COMPACTED, Shared, decode};
use super::index::Rev;
use super::records;
use super::write::Head;
use crate::error::EtcdError;
use crate::limits::{IMAGE_SHORT_READ_BYTES, READ_ATTEMPTS};
use crate::pb::mvccpb::KeyValue;

/// One stored version of a key.
pub(super) struct Record {
    pub rev: Rev,
    pub kv: KeyValue,
    /// The encoded `kv`, which is the same in etcd.
    pub encoded: Bytes,
}

/// The state at one position, unaffected by later writes.
pub(crate) struct Image {
    pairs: Box<dyn EngineSnapshot>,
    shared: Arc<Shared>,
    /// The state's number of restores when the image was taken.
    restores: u64,
    pub(super) head: Head,
    /// See [`records::META_BUMP`].
    pub(super) bump: Option<i64>,
    /// The stored records that the compaction deletes, in ascending order.
    dead: Vec<Rev>,
}

impl Image {
    /// Takes an image. This reads all compacted records if their deletion is unfinished.
    pub(super) fn take(shared: &Arc<Shared>) -> Result<Self, EtcdError> {
        for _ in 0..READ_ATTEMPTS {
            let mut image = Self::open(shared)?;
            image.dead = image.find_dead()?;
            if image.index_covers(image.head.compacted) {
                return Ok(image);
            }
        }
        Err(EtcdError::Timeout)
    }

    /// Like [`Image::take`], but [`Image::records`] also returns the records that a compaction has
    /// yet to delete.
    pub(super) fn open(shared: &Arc<Shared>) -> Result<Self, EtcdError> {
        let restores = {
            let core = shared.core.read();
            if core.restoring {
                return Err(EtcdError::NotApplied);
            }
            core.restores
        };
        let pairs = if shared.space.used() <= IMAGE_SHORT_READ_BYTES {
            shared.engine.snapshot()
        } else {
            shared.engine.image()
        };
        let head = Head {
            revision: number(&*pairs, records::META_REVISION)?.unwrap_or(Head::EMPTY.revision),
            compacted: number(&*pairs, records::META_COMPACTED)?.unwrap_or(NOT_COMPACTED),
        };
        Ok(Self {
            bump: number(&*pairs, records::META_BUMP)?,
            pairs,
            shared: Arc::clone(shared),
            restores,
            head,
            dead: Vec::new(),
        })
    }

    fn find_dead(&self) -> Result<Vec<Rev>, EtcdError> {
        let compacted = self.head.compacted;
        let is_swept = number(&*self.pairs, records::META_SWEPT)? == Some(compacted);
        // A sweep may leave a version that was written and deleted in the compacted revision.
        let from = if is_swept { compacted } else { 0 };
        let mut dead = Vec::new();
        for record in self.stored(from, compacted) {
            let Record { rev, kv, .. } = record?;
            if !self.survives_compaction(rev, &kv) {
                dead.push(rev);
            }
        }
        Ok(dead)
    }

    /// Whether the image's compaction keeps the record `kv` of `rev`.
    pub(super) fn survives_compaction(&self, rev: Rev, kv: &KeyValue) -> bool {
        let compacted = self.head.compacted;
        if records::is_tombstone(kv) {
            return rev.main >= compacted;
        }
        rev.main > compacted || self.version_at(&kv.key, compacted) == Some(rev)
    }

    /// Looks up the version of `key` at `revision` in the live index. The result counts only if
    /// [`Image::index_covers`] holds afterwards.
    pub(super) fn version_at(&self, key: &[u8], revision: i64) -> Option<Rev> {
        let located = self.shared.core.read().index.get(key, revision);
        located.map(|located| located.modified)
    }

    /// Whether the live index still describes `revision` of this image.
    pub(super) fn index_covers(&self, revision: i64) -> bool {
        let core = self.shared.core.read();
        core.restores == self.restores && core.compacted <= revision
    }

    /// The records up to `revision`, oldest first.
    pub(super) fn records(&self, revision: i64) -> impl Iterator<Item = Result<Record, EtcdError>> {
        // Records above the head are the first parts of an entry that is still being applied.
        let stored = self.stored(0, revision.min(self.head.revision));
        stored.filter(|record| {
            let is_dead = |record: &Record| self.dead.binary_search(&record.rev).is_ok();
            !record.as_ref().is_ok_and(is_dead)
        })
    }

    /// Like [`Image::records`], but in the form that etcd stores, which includes the empty record
    /// of a [bump](records::META_BUMP).
    pub(super) fn etcd_records(
        &self,
        revision: i64,
    ) -> impl Iterator<Item = Result<Record, EtcdError>> {
        let mut stored = self.records(revision).peekable();
        let mut bump = self.bump.filter(|main| *main <= revision);
        std::iter::from_fn(move || {
            let next = stored.peek().and_then(|record| record.as_ref().ok());
            let Some(main) = bump.take_if(|main| next.is_none_or(|record| record.rev.main > *main))
            else {
                return stored.next();
            };
            Some(Ok(Record {
                rev: Rev { main, sub: 0 },
                // Without a version, it would count as a deletion.
                kv: KeyValue {
                    version: 1,
                    ..KeyValue::default()
                },
                encoded: Bytes::new(),
            }))
        })
    }

    fn stored(&self, from: i64, to: i64) -> impl Iterator<Item = Result<Record, EtcdError>> {
        // A negative revision would sort last.
        let main = from.max(0);
        self.stored_from(Rev { main, sub: 0 }, to)
    }

    /// All stored records from `from` up to the revision `to`.
    pub(super) fn stored_from(
        &self,
        from: Rev,
        to: i64,
    ) -> impl Iterator<Item = Result<Record, EtcdError>> {
        let main = to.saturating_add(1).max(0);
        let [from, to] = [from, Rev { main, sub: 0 }].map(records::record_key);
        let pairs = self
            .pairs
            .range(Bound::Included(&from[..]), Bound::Excluded(&to[..]));
        pairs.map(|pair| {
            let (key, encoded) = pair?;
            let rev = records::record_rev(&key)
                .ok_or_else(|| EtcdError::Storage(format!("{key:?} is not a valid record key")))?;
            let kv = decode(rev, encoded.clone())?;
            Ok(Record { rev, kv, encoded })
        })
    }

    /// The pairs from `from` on, in key order.
    pub(super) fn pairs_from(&self, from: &[u8]) -> impl Iterator<Item = Result<Pair, EtcdError>> {
        let pairs = self.pairs.range(Bound::Included(from), Bound::Unbounded);
        pairs.map(|pair| Ok(pair?))
    }

    /// The pairs whose keys have `prefix`, without it.
    pub(super) fn pairs_under(
        &self,
        prefix: &'static [u8],
    ) -> impl Iterator<Item = Result<Pair, EtcdError>> {
        self.pairs_from(prefix).map_while(move |pair| match pair {
            Ok((key, value)) => key
                .starts_with(prefix)
                .then(|| Ok((key.slice(prefix.len()..), value))),
            Err(error) => Some(Err(error)),
        })
    }
}

fn number(pairs: &dyn EngineSnapshot, name: &[u8]) -> Result<Option<i64>, EtcdError> {
    let only = Bound::Included(name);
    let Some((_, value)) = pairs.range(only, only).next().transpose()? else {
        return Ok(None);
    };
    let damaged = || EtcdError::Storage(format!("{} is damaged", name.escape_ascii()));
    records::decode_number(&value).map(Some).ok_or_else(damaged)
}
