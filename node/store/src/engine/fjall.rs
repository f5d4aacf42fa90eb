//! One database of the fjall LSM tree.
//!
//! This module handles what fjall leaves to its user:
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
//!
//! # What we assume of fjall
//!
//! `fjall` and `lsm-tree` are pinned, because these assumptions reach beyond their documented API.
//! "Upgrading fjall" in `docs/dev/architecture.md` has the procedure.
//!
//! - It applies a batch's changes in order. The end of a flush or merge shows readers those that
//!   are applied so far, even through a snapshot (`store.rs`). Needed until fjall publishes only
//!   whole batches. Tested by `readers_of_segments_never_see_a_partial_batch`,
//!   `readers_of_tables_see_the_changes_of_a_batch_in_order`.
//! - It never rotates a memtable without a size limit, and `rotate_memtable` flushes only what is
//!   journaled (`store.rs`). Needed until fjall syncs its journal before every flush. Tested by
//!   `durable_writes_survive_sigkill` and the power-loss test.
//! - A journal consists of the batches that `batches.rs` parses (`active_journal.rs`,
//!   `unmarked.rs`, `salvage/journal.rs`). Needed until fjall tells a torn tail from damage. Tested
//!   by `a_sector_lost_after_the_last_sync_leaves_the_batches_before_it`.
//! - A journal's sequence numbers ascend, and no checksum covers them (`batches.rs`). Needed until
//!   fjall verifies them. Tested by `damaged_sequence_number_fails_the_open_and_loses_nothing`.
//! - Journals are `NUMBER.jnl`, and it truncates a damaged sealed one (`journals.rs`). Needed until
//!   fjall refuses such a journal. Tested by `corrupt_sealed_journal_fails_every_open`.
//! - `current` names a manifest, and has its checksum (`manifests.rs`). Needed until fjall verifies
//!   them. Tested by `damaged_manifest_fails_the_open_and_loses_no_table`,
//!   `missing_keyspace_fails_the_open_and_loses_nothing`.
//! - It halts writes at 30 runs or 4 sealed memtables, and may never resume (`backlog.rs`). Needed
//!   until fjall reports a failure to a waiting writer, and keeps merge requests. Tested by
//!   `a_halted_writer_merges_if_no_worker_does`.
//! - A worker logs its failure as `crashed:` and the error (`failure.rs`). Needed until fjall
//!   returns the cause of a poisoned database. Tested by
//!   `a_write_names_the_damage_that_failed_a_flush`.
//! - Tables are `tables/NUMBER`, and the newest have the highest numbers (`pacing.rs`). Needed
//!   until fjall syncs a merge's output in steps. Tested by
//!   `pacing_finds_each_table_by_its_number`.
//! - The last owner of a merged table deletes its file (`obsolete.rs`). Needed until fjall deletes
//!   in the background. Tested by `the_last_owner_of_a_merged_table_deletes_it`.
//! - The manifest has each table's XXH3-128 (`scrub.rs`). Needed until fjall can verify a table at
//!   a given rate. Tested by `damage_in_a_table_is_found_also_after_reopening`.
//! - Tables and manifests have the layout that `salvage/table.rs` parses (`salvage.rs`). Needed
//!   until fjall can read a damaged database. Tested by
//!   `every_difference_is_inside_a_reported_gap`.
//! - Tables with ascending keys are not merged (`store.rs`). Needed until fjall documents that.
//!   Tested by `hot_keyspace_prevents_merges_of_ascending_keys`.
//! - Its block cache counts the CPUs of the thread that creates it (`cache.rs`). Needed until fjall
//!   can limit the shards. Check `with_capacity_bytes` in lsm-tree's `cache.rs`.
//! - It replays a change only if no table of its keyspace has a later one (`store.rs`). Released
//!   journals depend on this for good. Tested by
//!   `an_undo_record_takes_the_position_back_unless_a_later_record_was_flushed`.
//!
//! Readers tolerate the first assumption. Segments and ZEO's index keep a checkpoint's changes in
//! memory until its batch is written, and read those first. A pack's batches are valid after any of
//! their changes, because it removes old revisions first.

mod active_journal;
mod backlog;
mod batches;
mod cache;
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
