//! Finds out whether a log that begins with the first entry is an older copy than the state's files.
//!
//! The state's position usually shows that. Where the position is lost, only the records can.

use std::path::Path;

use anyhow::Context as _;
use standby_core::{Entry, Position};
use standby_etcd::state::Salvage as EtcdSalvage;
use standby_store::engine::FjallEngine;
use standby_store::volume::Volume;
use standby_zeo_store::Salvage as ZeoSalvage;

use super::closed::{read_log, replay_log};
use super::{Leftovers, open_offline_in};
use crate::config::InterfaceName;
use crate::interfaces::{Etcd, EtcdOptions};

/// Whether the state may have lost its position, and has records that a replay of the log would not write.
pub(crate) fn is_log_older(
    volume: &Volume,
    interface: InterfaceName,
    blob_dir: Option<&Path>,
    memory_limit: Option<u64>,
) -> anyhow::Result<bool> {
    let dir = volume.engine_dir();
    let compare = || match interface {
        InterfaceName::Etcd => match EtcdSalvage::revision_without_position(&dir)? {
            Some(stored) => Ok(replayed_revision(volume, memory_limit)? < stored),
            None => anyhow::Ok(false),
        },
        InterfaceName::Zeo => {
            let log = |after, visit: &mut dyn FnMut(Entry)| read_log(volume, after, visit);
            Ok(ZeoSalvage::is_ahead_of_log(&dir, blob_dir, &log)?)
        }
    };
    compare().context("cannot compare the state's records with the log")
}

/// The revision at the end of the log. Only a replay shows which entries make a revision.
fn replayed_revision(volume: &Volume, memory_limit: Option<u64>) -> anyhow::Result<i64> {
    let scratch = volume.begin_state_replacement()?;
    let options = EtcdOptions {
        memory_limit,
        ..EtcdOptions::default()
    };
    let replay = || {
        let (_interface, mut state) =
            open_offline_in::<Etcd>(volume, &scratch, &options, Leftovers::Discard)?;
        replay_log(volume, &mut state, Position::START)?;
        anyhow::Ok(state.view().current_revision())
    };
    let revision = replay();
    FjallEngine::destroy(&scratch)?;
    revision
}
