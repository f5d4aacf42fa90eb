//! The request for a base backup or a verification.

use jiff::Timestamp;
use standby_api::StandbyCluster;
use standby_api::backup::{ANNOTATION_BACKUP, ANNOTATION_VERIFY_BACKUP};

use super::Change;
use crate::cluster::backup_spec;
use crate::error::Result;

/// The time only makes the annotation differ from the last one.
pub(super) fn backup(cluster: &StandbyCluster, verify: bool, at: Timestamp) -> Result<Change> {
    backup_spec(cluster)?;
    let (annotation, message) = if verify {
        (ANNOTATION_VERIFY_BACKUP, "verifying the newest base backup")
    } else {
        (ANNOTATION_BACKUP, "taking a base backup")
    };
    let value = at.to_string();
    Ok(Change::request("backup", message.into(), annotation, value))
}
