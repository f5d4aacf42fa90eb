//! Reads a state and a log that are not open, and changes none of their files.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use bytes::Bytes;
use standby_core::{Entry, Position};
use standby_etcd::state::{EtcdState, Salvage as EtcdSalvage};
use standby_interface::StateMachine as _;
use standby_store::disk::DirectoryDisk;
use standby_store::engine::FjallEngine;
use standby_store::log::Log;
use standby_store::volume::Volume;
use standby_zeo_store::Salvage as ZeoSalvage;

use crate::config::InterfaceName;

/// The directory of a state's key-value engine.
pub(crate) fn engine_in(dir: &Path, interface: InterfaceName) -> PathBuf {
    match interface {
        InterfaceName::Etcd => dir.to_owned(),
        InterfaceName::Zeo => dir.join("index"),
    }
}

/// The last checkpoint that can be read of a state.
pub(crate) struct Checkpoint {
    pub applied: Position,
    /// Its stored form, or `None` if there is no engine.
    pub value: Option<Bytes>,
}

impl Checkpoint {
    /// Returns `None` if only opening the state in `dir` can show its position. An earlier position than
    /// the last may be returned, but only if it `suffices` or the engine is damaged.
    pub fn read(
        dir: &Path,
        interface: InterfaceName,
        suffices: &dyn Fn(Position) -> bool,
    ) -> Option<Self> {
        let engine = engine_in(dir, interface);
        if matches!(engine.try_exists(), Ok(false)) {
            return Some(Self {
                applied: Position::START,
                value: None,
            });
        }
        let (key, position_in): (_, fn(&Bytes) -> Option<Position>) = match interface {
            InterfaceName::Etcd => (EtcdSalvage::CHECKPOINT_KEY, EtcdSalvage::position_in),
            InterfaceName::Zeo => (ZeoSalvage::CHECKPOINT_KEY, ZeoSalvage::position_in),
        };
        let value = FjallEngine::peek(&engine, key, &|value| {
            position_in(value).is_some_and(suffices)
        });
        // Opening the state reports any error.
        let value = value.ok()??;
        Some(Self {
            applied: position_in(&value)?,
            value: Some(value),
        })
    }
}

/// Passes each readable log entry after the position `after` to `visit`.
pub(crate) fn read_log(
    volume: &Volume,
    after: Position,
    visit: &mut dyn FnMut(Entry),
) -> io::Result<()> {
    let disk = DirectoryDisk::open(&volume.log_dir())?;
    let read = Log::salvage_on(&disk, after, &mut |entry| {
        visit(entry);
        Ok(())
    });
    read.map(drop).map_err(io::Error::other)
}

/// Applies each readable log entry after the position `after` to `state`.
pub(crate) fn replay_log(
    volume: &Volume,
    state: &mut EtcdState,
    after: Position,
) -> anyhow::Result<()> {
    let mut replayed = Ok(0);
    read_log(volume, after, &mut |entry| {
        if replayed.is_ok() {
            replayed = state.replay(&[entry]);
        }
    })?;
    replayed.map(drop).context("cannot replay the log")
}
