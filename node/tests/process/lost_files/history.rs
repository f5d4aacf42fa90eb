//! Writes the volume of a standalone node from a history, and copies it at several moments.
//!
//! The node's own log, engine and state machines write it, but in this process and with files of a few
//! kilobytes. A node would need many megabytes before it releases its log or seals a segment.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_core::{ClusterId, Entry, Epoch, Index, NodeId, Position, View};
use standby_interface::StateMachine;
use standby_store::engine::FjallOptions;
use standby_store::limits::SEGMENT_MIN_BYTES;
use standby_store::log::{Log, LogOptions};
use standby_store::volume::{StoredView, Volume};

use super::damage::Files;
use super::model::{State, Version};
use crate::workload::Workload;

pub const KEYS: u64 = 12;
/// The size at which a segment or a record file is full.
pub const FILE_BYTES: u64 = 4 << 10;
const VALUE_BYTES: usize = 400;
const MOMENTS: usize = 3;

pub fn padded(value: &str) -> Bytes {
    format!("{value:.<VALUE_BYTES$}").into()
}

/// Padding that is not intact stays, so that the value equals no other.
pub fn unpadded(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let value = text.trim_end_matches('.');
    if padded(value) == bytes {
        value.to_owned()
    } else {
        format!("{text:?}")
    }
}

/// What differs between the interfaces.
pub trait Subject: Workload {
    fn generate(rng: &mut StdRng) -> History;

    /// Applies `entries` to the state in `dir`, finishes any compaction or pack, and closes it.
    fn apply(dir: &Path, history: &History, entries: &[Entry]);

    /// Connects with the permission to read everything.
    async fn log_in(address: &str) -> anyhow::Result<Self> {
        Self::connect_to(address).await
    }

    async fn version_of(&mut self, key: u64) -> anyhow::Result<Option<Version>>;
}

/// The log indexes that a volume has reached at some moment.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub released: usize,
    pub applied: usize,
    pub logged: usize,
}

#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct History {
    entries: Vec<Entry>,
    /// The acknowledged state at each log index.
    pub states: Vec<State>,
    pub moments: Vec<Moment>,
    /// The keys that clients may read.
    pub keys: BTreeSet<u64>,
    /// The values of the writes that follow a refused one, at which damage is aimed.
    pub targets: Vec<String>,
    /// Whether the records are in segments, as opposed to tables.
    pub uses_segments: bool,
    /// Whether the engine writes tables although it has little data.
    pub flushes: bool,
    /// Whether the node runs with `--zeo-blob-dir`.
    pub has_blob_dir: bool,
    /// Whether the node and `repair` run with the lowest memory limit.
    pub has_memory_limit: bool,
}

impl History {
    pub fn new(empty: State, uses_segments: bool) -> Self {
        Self {
            entries: vec![Entry::open(Position::new(Epoch(1), Index(1)))],
            states: vec![empty; 2],
            moments: Vec::new(),
            keys: (0..KEYS).collect(),
            targets: Vec::new(),
            uses_segments,
            flushes: false,
            has_blob_dir: false,
            has_memory_limit: false,
        }
    }

    pub fn state(&self) -> &State {
        &self.states[self.entries.len()]
    }

    pub fn next_index(&self) -> u64 {
        self.states.len() as u64
    }

    /// A value that no other write has.
    pub fn new_value(&self, key: u64) -> String {
        format!("<{key} at {}>", self.next_index())
    }

    pub fn push(&mut self, payload: Bytes, state: State) {
        let position = Position::new(Epoch(1), Index(self.next_index()));
        self.entries.push(Entry::data(position, payload));
        self.states.push(state);
    }

    /// Adds a moment at which everything so far is applied, and all but `retained` entries may be released.
    pub fn stop(&mut self, retained: usize) {
        let logged = self.entries.len();
        self.moments.push(Moment {
            released: logged.saturating_sub(retained),
            applied: logged,
            logged,
        });
    }

    pub fn choose_moments(&mut self, rng: &mut StdRng) {
        self.flushes = rng.random_bool(0.3);
        self.has_memory_limit = rng.random_bool(0.5);
        let retained = [0, 15, 30, 30, usize::MAX][rng.random_range(0..5)];
        for number in 1..=MOMENTS {
            let logged = self.entries.len() * number / MOMENTS;
            let applied = logged - rng.random_range(0..16_usize).saturating_sub(5);
            self.moments.push(Moment {
                released: applied.saturating_sub(retained),
                applied,
                logged,
            });
        }
    }

    pub fn engine_options(&self, hot_keys_from: &'static [u8]) -> FjallOptions {
        let mut options = FjallOptions::with_hot_keys_from(hot_keys_from);
        options.uses_segments = self.uses_segments;
        options.segment_bytes = FILE_BYTES;
        if self.flushes {
            options.memtable_bytes = FILE_BYTES;
        }
        options
    }

    /// Writes a volume in `dir`, and returns its files at each moment.
    pub fn write<S: Subject>(&self, dir: &Path) -> anyhow::Result<Vec<Files>> {
        let interface = format!("{:?}", S::INTERFACE).to_lowercase();
        let mut volume = Volume::open_for(dir, "standalone", &interface)?;
        lead_alone(&mut volume)?;
        let options = LogOptions {
            segment_bytes: SEGMENT_MIN_BYTES,
            preallocate: false,
            ..LogOptions::default()
        };
        let (mut log, ..) = Log::open(&volume.log_dir(), options)?;
        // Only the second opening trims the engine's preallocated journal.
        S::apply(&volume.engine_dir(), self, &[]);
        let mut copies = Vec::new();
        let (mut logged, mut applied) = (0, 0);
        for moment in &self.moments {
            for entries in self.entries[logged..moment.logged].chunks(4) {
                log.append(entries)?;
                log.sync()?;
            }
            S::apply(
                &volume.engine_dir(),
                self,
                &self.entries[applied..moment.applied],
            );
            log.release_excess(Index(moment.released as u64), 0)?;
            copies.push(Files::read(dir));
            (logged, applied) = (moment.logged, moment.applied);
        }
        Ok(copies)
    }
}

fn lead_alone(volume: &mut Volume) -> anyhow::Result<()> {
    let cluster_id = ClusterId("standalone".to_owned());
    volume.bind(&cluster_id)?;
    let node = NodeId {
        name: "standalone".to_owned(),
        volume: volume.identity().volume.clone(),
    };
    let view = View {
        cluster_id,
        epoch: Epoch(1),
        primary: node.clone(),
        run: "generated".to_owned(),
        synchronous: BTreeSet::new(),
        alone: true,
        complete: BTreeSet::from([node]),
        loss: None,
    };
    volume.store_view(&StoredView {
        view,
        peers: Vec::new(),
        client_url: String::new(),
    })?;
    Ok(volume.mirror_view()?)
}

/// Applies `entries`, with a checkpoint after every few.
pub fn replay(state: &mut impl StateMachine, entries: &[Entry]) {
    for mut rest in entries.chunks(8) {
        while !rest.is_empty() {
            rest = &rest[state.replay(rest).expect("apply")..];
        }
        state.checkpoint().expect("checkpoint");
    }
}
