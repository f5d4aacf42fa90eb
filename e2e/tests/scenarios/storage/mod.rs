//! Failed, full, damaged and replaced volumes.

pub mod all_disks_slow;
pub mod disk_fails;
pub mod disk_full;
pub mod files_removed;
pub mod frozen_replica;
pub mod frozen_standby;
pub mod frozen_volume;
pub mod host_reinstalled;
pub mod log_corrupted;
pub mod memory_limit;
pub mod pvc_recovered;
pub mod pvcs_deleted;
pub mod resync_progress;
pub mod scrub_repairs;
pub mod slow_disk;
pub mod slow_node_kept;
pub mod slow_primary;
pub mod slow_standby;
pub mod standby_disk_full;
pub mod state_corrupted;
pub mod storage_class_changed;
pub mod volume_cloned;
pub mod volume_lost;
pub mod volume_rolled_back;
pub mod volumes_expanded;
pub mod volumes_grown;
