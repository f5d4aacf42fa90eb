//! Histories of ZEO transactions and packs, with the objects that they leave.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use standby_core::Entry;
use standby_interface::StateMachine as _;
use standby_store::engine::FjallEngine;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_store::{
    Change, Command, Commit, Directory, HOT_KEYS_FROM, Metadata, StageId, StoreOptions, ZeoState,
};

use super::damage::BLOB_DIR;
use super::history::{FILE_BYTES, History, Subject, padded, replay, unpadded};
use super::model::{State, Version};
use crate::workload::Zeo;

const ENTRIES: u64 = 60;
/// The record of an object that has a blob.
pub const BLOB_RECORD: &str = "blob ";

/// What a transaction does to each of its objects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Store,
    /// The records go through a stage, as those of a large transaction do.
    Stage,
    StoreBlob,
    Delete,
    /// The commit is logged, but does not follow the last transaction.
    Fail,
}

pub struct Transactions {
    pub history: History,
}

impl Transactions {
    pub fn new() -> Self {
        let history = History::new(State::default(), false);
        Self { history }
    }

    fn log(&mut self, command: &Command) {
        self.history
            .push(command.encode(), self.history.state().clone());
    }

    fn stage(&mut self, contents: &Bytes) -> StageId {
        let stage = StageId(self.history.next_index());
        for bytes in [contents.slice(..100), contents.slice(100..)] {
            self.log(&Command::Piece { stage, bytes });
        }
        stage
    }

    pub fn commit(&mut self, keys: &[u64], action: Action) {
        let mut state = self.history.state().clone();
        let previous = Tid(state.mark + u64::from(action == Action::Fail));
        state.mark += 16;
        let mut changes = BytesMut::new();
        for &key in keys {
            let mut value = self.history.new_value(key);
            let mut change = Change {
                oid: Oid(key),
                data: (action != Action::Delete).then(|| padded(&value)),
                data_txn: None,
                blob: None,
            };
            if action == Action::StoreBlob {
                change.blob = Some(self.stage(&padded(&value)));
                change.data = Some(padded(BLOB_RECORD));
                value.insert_str(0, BLOB_RECORD);
            }
            change.encode(&mut changes);
            let version = Version {
                value,
                mark: state.mark,
                ..Version::default()
            };
            match action {
                Action::Delete => state.keys.remove(&key),
                _ => state.keys.insert(key, version),
            };
        }
        let commit = Command::Commit(Commit {
            previous,
            tid: Tid(state.mark),
            metadata: Metadata::default(),
            new_objects: 0,
            stage: (action == Action::Stage).then(|| self.stage(&changes.split().freeze())),
            changes: changes.freeze(),
        });
        match action {
            Action::Fail => self.log(&commit),
            _ => self.history.push(commit.encode(), state),
        }
    }

    /// Packs up to the last transaction. No client reads the `garbage` again.
    pub fn pack(&mut self, garbage: Option<u64>) {
        let tid = Tid(self.history.state().mark);
        self.log(&Command::Pack { tid });
        if let Some(key) = garbage {
            self.history.keys.remove(&key);
            self.log(&Command::Garbage {
                oids: vec![Oid(key)],
            });
        }
    }

    fn add_random(&mut self, rng: &mut StdRng, packs: bool) {
        let count = rng.random_range(1..3);
        let keys = self.history.keys.iter().copied().sample(rng, count);
        match rng.random_range(0..20) {
            0..3 => self.commit(&keys[..1], Action::StoreBlob),
            3..5 => self.commit(&keys, Action::Stage),
            5 => self.commit(&keys, Action::Delete),
            6 => self.commit(&keys, Action::Fail),
            7 => {
                let stage = self.stage(&padded("aborted"));
                self.log(&Command::DropStage { stage });
            }
            8 if packs => self.pack(keys.get(1).copied()),
            _ => self.commit(&keys, Action::Store),
        }
    }
}

impl Subject for Zeo {
    fn generate(rng: &mut StdRng) -> History {
        let mut transactions = Transactions::new();
        transactions.commit(&[0], Action::Store);
        transactions.history.has_blob_dir = rng.random_bool(0.4);
        let packs = rng.random_bool(0.7);
        while transactions.history.next_index() < ENTRIES {
            transactions.add_random(rng, packs);
        }
        transactions.history
    }

    fn apply(dir: &Path, history: &History, entries: &[Entry]) {
        let blob_dir = history.has_blob_dir.then(|| dir.with_file_name(BLOB_DIR));
        let files = Directory::open(dir, blob_dir.as_deref()).expect("open the directory");
        let index = FjallEngine::open(&dir.join("index"), &history.engine_options(HOT_KEYS_FROM));
        let index = Arc::new(index.expect("open the index"));
        let options = StoreOptions {
            file_bytes: FILE_BYTES,
            cache_bytes: FILE_BYTES,
            ..StoreOptions::default()
        };
        let mut state = ZeoState::open(index, Arc::new(files), options).expect("open the state");
        replay(&mut state, entries);
        while state.maintenance().compact_step().expect("compact") {}
        state.checkpoint().expect("checkpoint");
    }

    async fn version_of(&mut self, key: u64) -> anyhow::Result<Option<Version>> {
        let Some(revision) = self.0.load(Oid(key)).await? else {
            return Ok(None);
        };
        let mut value = unpadded(&revision.data);
        if value == BLOB_RECORD {
            let mut blob = Vec::new();
            self.0
                .load_blob(Oid(key), revision.start, &mut blob)
                .await?;
            value += &unpadded(&blob);
        }
        Ok(Some(Version {
            value,
            mark: revision.start.0,
            ..Version::default()
        }))
    }
}
