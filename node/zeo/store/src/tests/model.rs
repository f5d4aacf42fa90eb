//! A log of commands, and the revisions that it must produce.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use standby_core::{Entry, Epoch, Index, NewHistory, Position};
use standby_zeo_protocol::{Oid, Tid};

use crate::{Change, Command, Commit, Load, Metadata, Reader, StageId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub oid: Oid,
    pub data: Option<Bytes>,
    pub blob: Option<Bytes>,
}

pub fn put(oid: u64, data: impl Into<Bytes>) -> Write {
    Write {
        oid: Oid(oid),
        data: Some(data.into()),
        blob: None,
    }
}

pub fn blob(oid: u64, contents: impl Into<Bytes>) -> Write {
    Write {
        blob: Some(contents.into()),
        ..put(oid, "blob")
    }
}

pub fn delete(oid: u64) -> Write {
    Write {
        oid: Oid(oid),
        data: None,
        blob: None,
    }
}

#[derive(Clone, Default)]
pub struct Model {
    pub log: Vec<Entry>,
    pub revisions: BTreeMap<(Oid, Tid), Write>,
    pub last: Tid,
    pub packed: Tid,
    /// The revisions that a pack may remove.
    pub dead: BTreeSet<(Oid, Tid)>,
    stages: u64,
}

impl Model {
    fn next_position(&self) -> Position {
        Position::new(Epoch(1), Index(self.log.len() as u64 + 1))
    }

    pub fn push(&mut self, command: &Command) {
        self.log
            .push(Entry::data(self.next_position(), command.encode()));
    }

    pub fn force_promotion(&mut self, epoch: u64) {
        let history = NewHistory {
            epoch: Epoch(epoch),
            beyond: 1_000,
        };
        self.log
            .push(Entry::open_history(self.next_position(), history));
    }

    pub fn stage(&mut self, bytes: &[u8]) -> StageId {
        self.stages += 1;
        let stage = StageId(self.stages);
        for piece in bytes.chunks(50).chain(bytes.is_empty().then_some(&[][..])) {
            let bytes = Bytes::copy_from_slice(piece);
            self.push(&Command::Piece { stage, bytes });
        }
        stage
    }

    pub fn commit(&mut self, writes: &[Write]) -> Tid {
        self.commit_staged(writes, 0)
    }

    /// Commits with up to `staged_bytes` of the changes in a stage.
    pub fn commit_staged(&mut self, writes: &[Write], staged_bytes: usize) -> Tid {
        let tid = Tid(self.last.0 + 10);
        let mut changes = BytesMut::new();
        let mut new_objects = 0;
        for write in writes {
            let blob = write.blob.as_ref().map(|contents| self.stage(contents));
            let oid = write.oid;
            let data = write.data.clone();
            Change {
                oid,
                data,
                data_txn: None,
                blob,
            }
            .encode(&mut changes);
            new_objects += u64::from(self.history(oid).all(|(key, _)| self.dead.contains(key)));
            self.revisions.insert((oid, tid), write.clone());
        }
        let staged = changes.split_to(staged_bytes.min(changes.len()));
        let commit = Commit {
            previous: self.last,
            tid,
            metadata: Metadata {
                user: format!("user {}", tid.0).into(),
                ..Metadata::default()
            },
            new_objects,
            stage: (!staged.is_empty()).then(|| self.stage(&staged)),
            changes: changes.freeze(),
        };
        self.push(&Command::Commit(commit));
        self.last = tid;
        tid
    }

    pub fn pack(&mut self, tid: Tid, garbage: &[u64]) {
        let oids: Vec<_> = garbage.iter().map(|oid| Oid(*oid)).collect();
        self.push(&Command::Pack { tid });
        self.packed = tid;
        for (&(oid, at), write) in self.revisions.iter().filter(|((_, at), _)| *at <= tid) {
            let superseded = self
                .history(oid)
                .any(|((_, other), _)| (at.next()..=tid).contains(other));
            if superseded || write.data.is_none() || oids.contains(&oid) {
                self.dead.insert((oid, at));
            }
        }
        if !oids.is_empty() {
            self.push(&Command::Garbage { oids });
        }
    }

    fn history(
        &self,
        oid: Oid,
    ) -> impl DoubleEndedIterator<Item = (&(Oid, Tid), &Write)> + use<'_> {
        self.revisions.range((oid, Tid::ZERO)..=(oid, Tid::MAX))
    }

    /// Checks every load from the last pack on. In a hole, a load may fail but must not be wrong.
    pub fn check_loads(&self, reader: &Reader) {
        let info = reader.info();
        let oids: BTreeSet<_> = self.revisions.keys().map(|(oid, _)| *oid).collect();
        let times = (info.packed.0..=info.last.0).filter(|at| at % 5 == 0);
        for (at, oid) in times.flat_map(|at| oids.iter().map(move |oid| (Tid(at), *oid))) {
            let found = reader.load_before(oid, at.next(), Tid::MAX).unwrap();
            let cached = reader.try_load_before(oid, at.next(), Tid::MAX);
            assert!(cached.is_none_or(|cached| cached == found));
            let expected = self.history(oid).rfind(|((_, tid), _)| *tid <= at);
            let next = self
                .history(oid)
                .map(|((_, tid), _)| *tid)
                .find(|tid| *tid > at);
            let next = next.filter(|tid| *tid <= info.last);
            let may_lack = info.holes > 0 && at < info.last;
            match (found, expected) {
                (Load::Found { data, start, end }, Some((key, write))) => {
                    assert_eq!(
                        (Some(data), start),
                        (write.data.clone(), key.1),
                        "{oid} at {at}"
                    );
                    if info.holes == 0 || end.is_none() {
                        assert_eq!(end, next, "{oid} at {at}");
                    }
                    assert!(end.is_none_or(|end| at < end && Some(end) <= next));
                    if !self.dead.contains(key) {
                        assert_eq!(read_blob(reader, oid, start), write.blob);
                    }
                }
                (Load::Found { .. }, None) => panic!("{oid} did not exist at {at}"),
                (_, None) => {}
                (_, Some((key, write))) => assert!(
                    write.data.is_none() || self.dead.contains(key) || may_lack,
                    "{oid} is missing at {at}"
                ),
            }
        }
    }

    /// The revisions that remain after a compaction.
    pub fn live(&self) -> BTreeSet<(Oid, Tid)> {
        self.revisions
            .keys()
            .filter(|key| !self.dead.contains(key))
            .copied()
            .collect()
    }
}

pub fn read_blob(reader: &Reader, oid: Oid, tid: Tid) -> Option<Bytes> {
    let mut blob = reader.open_blob(oid, tid).unwrap()?;
    let chunks = std::iter::from_fn(|| blob.next_chunk(64 << 10).unwrap());
    Some(chunks.flatten().collect())
}

/// All revisions, as iterators return them.
pub fn iterated(reader: &Reader) -> BTreeSet<(Oid, Tid)> {
    let mut found = BTreeSet::new();
    let mut from = Tid::ZERO;
    while let Some(transaction) = reader.transaction_from(from).unwrap() {
        assert_eq!(
            transaction.metadata.user,
            format!("user {}", transaction.tid.0)
        );
        for record in reader.records(&transaction) {
            assert!(
                found.insert((record.unwrap().oid, transaction.tid)),
                "a duplicate record"
            );
        }
        from = transaction.tid.next();
    }
    found
}
