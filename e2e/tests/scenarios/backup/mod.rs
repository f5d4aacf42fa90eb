//! Backup and restore.

pub mod backup_bad_input;
pub mod backup_etcd_snapshot;
pub mod backup_on_create;
pub mod backup_restore;
pub mod recovery_from_git;
pub mod restore_as_offered;
pub mod rewind_time;
pub mod velero_restore;
