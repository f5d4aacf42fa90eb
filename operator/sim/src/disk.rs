//! A node's volume: its log, adopted view and state.
//!
//! Jobs complete in order and in groups, as the real log thread syncs them. A crash keeps a prefix
//! of the group in flight, possibly including part of an append (a torn write).

use std::collections::VecDeque;

use standby_core::feed::Source;
use standby_core::{Entry, Epoch, Index, LogOutline, NodeId, Position, View};

use crate::rng::Rng;

/// A contiguous run of log entries.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The position before the first entry.
    pub base: Position,
    pub entries: VecDeque<Entry>,
}

impl Log {
    /// The position of the last entry, or the base if there is none.
    pub fn last(&self) -> Position {
        self.entries
            .back()
            .map_or(self.base, |entry| entry.position)
    }

    pub fn entry(&self, index: Index) -> Option<&Entry> {
        let at = index.0.checked_sub(self.base.index.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    /// The epoch of the entry at `index`, if the log covers it.
    pub fn epoch_at(&self, index: Index) -> Option<Epoch> {
        if index == self.base.index {
            return Some(self.base.epoch);
        }
        self.entry(index).map(|entry| entry.position.epoch)
    }

    pub fn truncate_after(&mut self, index: Index) {
        while self
            .entries
            .back()
            .is_some_and(|entry| entry.position.index > index)
        {
            self.entries.pop_back();
        }
    }

    /// Drops the entries up to and including `index`, if the log covers it.
    pub fn release_through(&mut self, index: Index) {
        let Some(epoch) = self.epoch_at(index) else {
            return;
        };
        while self
            .entries
            .front()
            .is_some_and(|entry| entry.position.index <= index)
        {
            self.entries.pop_front();
        }
        self.base = Position::new(epoch, index);
    }

    /// The summary that the replication core starts from.
    pub fn outline(&self) -> LogOutline {
        let mut epochs: Vec<(Epoch, Index)> = Vec::new();
        for entry in &self.entries {
            let epoch = entry.position.epoch;
            if epochs.last().is_none_or(|(last, _)| *last != epoch) {
                epochs.push((epoch, entry.position.index));
            }
        }
        LogOutline {
            base: self.base,
            epochs,
            last: self.last(),
        }
    }
}

/// The state that survives a crash. `I` is the workload's image of its state machine.
#[derive(Clone, Debug, Default)]
pub struct Durable<I> {
    /// The adopted view.
    pub view: Option<View>,
    /// The peer addresses pushed with the view.
    pub peers: Vec<(String, u32)>,
    /// The node's sources, if its feed port is open.
    pub feed: Option<Vec<Source>>,
    /// Every entry of the log is committed (V12).
    pub committed_only: bool,
    pub log: Log,
    /// The state machine as of the last checkpoint.
    pub image: I,
    /// The last entry applied to `image`.
    pub applied: Position,
}

/// A job for the log thread.
#[derive(Clone, Debug)]
pub enum DiskJob<I> {
    StoreView(View),
    Append(Vec<Entry>),
    MarkCommittedOnly,
    /// Removes the entries after this index.
    Truncate(Index),
    /// Replaces the log and the state with a snapshot.
    Install {
        position: Position,
        image: I,
    },
    /// Persists the state as of `position`.
    Checkpoint {
        position: Position,
        image: I,
        /// The log may be dropped up to this index.
        release: Option<Index>,
    },
}

impl<I> Durable<I> {
    pub fn perform(&mut self, job: DiskJob<I>) {
        match job {
            DiskJob::StoreView(view) => self.view = Some(view),
            DiskJob::Append(entries) => self.log.entries.extend(entries),
            DiskJob::MarkCommittedOnly => self.committed_only = true,
            DiskJob::Truncate(index) => self.log.truncate_after(index),
            DiskJob::Install { position, image } => {
                self.log = Log {
                    base: position,
                    entries: VecDeque::new(),
                };
                self.image = image;
                self.applied = position;
            }
            DiskJob::Checkpoint {
                position,
                image,
                release,
            } => {
                self.image = image;
                self.applied = position;
                if let Some(index) = release {
                    self.log.release_through(index.min(position.index));
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Good,
    /// Each sync takes up to this many extra microseconds.
    Slow(u64),
    /// No job completes until the volume recovers.
    Hung,
}

/// A persistent volume and the faults that currently affect it.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent faults")]
pub struct Volume<I> {
    /// The identity of the node on this volume: pod name and random volume ID.
    pub node: NodeId,
    /// The state that survives a crash.
    pub durable: Durable<I>,
    pub waiting: VecDeque<DiskJob<I>>,
    /// The jobs of the sync in progress.
    pub in_flight: Vec<DiskJob<I>>,
    pub health: Health,
    /// The disk has no space for more entries.
    pub full: bool,
    /// The next sync fails.
    pub fail_next_sync: bool,
    /// The process crashes in the middle of the next write.
    pub crash_on_write: bool,
    /// The volume was rolled back or corrupted, and has not been discarded or repaired yet.
    pub lost_entries: bool,
    /// The corruption that log recovery will report at the next start.
    pub damage: Option<String>,
    /// Permanently lost.
    pub gone: bool,
    /// For a local volume, the host it is pinned to.
    pub host: Option<usize>,
    /// For a node that never takes over, the last entry that its clients may have read.
    pub served: Index,
    /// An earlier state to roll back to.
    pub backup: Option<Box<Durable<I>>>,
}

impl<I: Default> Volume<I> {
    /// An empty volume.
    pub fn new(node: NodeId, host: Option<usize>) -> Self {
        Self {
            node,
            durable: Durable::default(),
            waiting: VecDeque::new(),
            in_flight: Vec::new(),
            health: Health::Good,
            full: false,
            fail_next_sync: false,
            crash_on_write: false,
            lost_entries: false,
            damage: None,
            gone: false,
            host,
            served: Index(0),
            backup: None,
        }
    }

    /// Drops all unsynced jobs except a random prefix. Returns whether an append was torn, in which
    /// case real log recovery would find the last valid entry by its checksum.
    pub fn crash(&mut self, rng: &mut Rng) -> bool {
        self.waiting.clear();
        let jobs = std::mem::take(&mut self.in_flight);
        let keep = rng.index(jobs.len() + 1);
        for (at, job) in jobs.into_iter().enumerate() {
            if at < keep {
                self.durable.perform(job);
                continue;
            }
            if let DiskJob::Append(mut entries) = job {
                let whole = entries.len();
                entries.truncate(rng.index(whole + 1));
                let torn = entries.len() < whole;
                self.durable.perform(DiskJob::Append(entries));
                return torn;
            }
            return false;
        }
        false
    }

    /// Whether the volume still holds everything that was synced to it.
    pub fn is_intact(&self) -> bool {
        !self.gone && !self.lost_entries
    }
}
