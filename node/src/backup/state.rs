//! The volume and the state that a restore fills.

use std::path::Path;

use anyhow::anyhow;
use standby_archive::{Error, Result};
use standby_control::archive::VOLUME_ERROR;
use standby_interface::Interface;
use standby_store::volume::{Volume, VolumeError};
use standby_zeo_protocol::Tid;

use crate::advice;
use crate::interfaces::Zeo;

pub(super) fn volume_error(error: impl Into<anyhow::Error>) -> Error {
    Error::new(VOLUME_ERROR, format!("--data-dir: {:#}", error.into()))
}

pub(super) fn open_volume<I: Interface>(dir: &Path, name: &str) -> Result<Volume> {
    Volume::open_for(dir, name, I::NAME).map_err(|error| match error {
        VolumeError::IdentityMissing { .. } => {
            volume_error(anyhow!("{error}; {}", advice::for_missing_identity(dir)))
        }
        error => volume_error(error),
    })
}

pub(super) fn open_state<I: Interface>(
    volume: &Volume,
    options: &I::Options,
) -> Result<(I, I::Machine)> {
    crate::state::open_offline::<I>(volume, options).map_err(volume_error)
}

/// A state's mark, as its clients know it.
pub(super) fn describe_mark(interface: &str, mark: u64) -> String {
    if interface == Zeo::NAME {
        format!("transaction {}", Tid(mark))
    } else {
        format!("revision {mark}")
    }
}
