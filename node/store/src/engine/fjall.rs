//! One database of the fjall LSM tree.
//!
//! This module handles what fjall leaves to its user; `docs/dev/engine.md` lists what that assumes.
//! - Reads go through a snapshot, which hides a partly applied batch unless a flush or merge ends
//!   meanwhile. Users of a store must tolerate seeing the first changes of the batch that is being written.
//! - Keys written once in ascending order need no compaction, because their SST files do not
//!   overlap. One frequently rewritten key would make every file overlap all later ones and cause
//!   repeated merges, so such hot keys get their own keyspace (see the option `hot_keys_from`).
//! - Flushed data must be entirely in the synced journal, or a power loss leaves one keyspace ahead
//!   of the other. fjall syncs before a flush but also flushes memtables sealed after that sync. So
//!   only this module rotates memtables: both together, after a sync, with writes blocked.
//! - fjall halts writes when its merges fall behind. See [`backlog`].
//! - fjall silently truncates a corrupt sealed journal. See [`journals`].
//! - fjall deletes the data that a damaged manifest omits. See [`manifests`].
//! - fjall cannot tell a torn active journal from a corrupt one. See [`active_journal`].
//! - A failed flush or merge makes every later write fail. See [`failure`].

mod active_journal;
mod backlog;
mod batches;
mod failure;
mod journals;
mod manifests;
mod obsolete;
mod pacing;
mod salvage;
mod scrub;
mod snapshot;
mod store;
mod unmarked;

pub(super) use self::failure::record_failures;
pub use self::salvage::AfterBreak;
pub(super) use self::salvage::{SalvagedStore, journaled_together, peek};
pub(super) use self::scrub::TableFiles;
pub(super) use self::snapshot::StoreSnapshot;
pub(super) use self::store::Store;
pub(super) use self::unmarked::truncate_unmarked_journal;
