//! Fills an empty node from a snapshot file of etcd.

use std::fs::File;
use std::path::Path;

use standby_core::Position;
use standby_interface::MachineError;

use super::unpack::unpack;
use crate::state::{EtcdState, Import, ImportError};

/// Checks the whole file, and then imports it. A refused file is [`MachineError::Undecodable`].
pub(super) fn import(
    state: &mut EtcdState,
    path: &Path,
    scratch: &Path,
    check_hash: bool,
    quota_bytes: Option<u64>,
) -> Result<(), MachineError> {
    let refused = |what| MachineError::Undecodable {
        position: Position::START,
        what,
    };
    let failed = |error| match error {
        ImportError::State(error) => error,
        other => refused(other.to_string()),
    };
    // Opening a named pipe would block.
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(refused("it is not a regular file".to_owned()));
    }
    let file = File::open(path).map_err(|error| refused(format!("cannot open it: {error}")))?;
    let file = unpack(file, scratch).map_err(|error| refused(error.to_string()))?;
    let import = Import::check(file, check_hash).map_err(failed)?;
    let summary = import.summary();
    if let Some(quota) = quota_bytes.filter(|quota| summary.bytes >= *quota) {
        return Err(refused(format!(
            "the snapshot holds {} bytes of data, but the quota is {quota}; raise the quota, or \
             compact etcd and take a new snapshot",
            summary.bytes
        )));
    }
    import.run(state).map_err(failed)?;
    tracing::info!(%summary, "imported an etcd snapshot");
    Ok(())
}
