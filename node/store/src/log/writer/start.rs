//! Turns the result of recovery into a writable log: syncs the recovered entries, recycles dead
//! segments, and rolls over if the newest segment has a torn tail.

use std::sync::Arc;

use parking_lot::RwLock;

use super::LogWriter;
use crate::disk::Disk;
use crate::log::cache::Cache;
use crate::log::error::LogError;
use crate::log::options::LogOptions;
use crate::log::reader::{LogReader, State};
use crate::log::recovered::Recovered;
use crate::log::recovery::{LooseFile, Scanned};
use crate::log::segment::{FRAMES_START, Segment};
use crate::log::segment_pool::SegmentPool;
use crate::log::sync_mark::SyncMarkFile;

impl LogWriter {
    pub(in crate::log) fn start(
        disk: Arc<dyn Disk>,
        options: &LogOptions,
        found: Scanned,
    ) -> Result<(Self, LogReader, Recovered), LogError> {
        let recovered = found.recovered();
        let end = found
            .segments
            .last()
            .map_or(FRAMES_START, |newest| newest.end);
        let state = Arc::new(RwLock::new(State {
            base: found.base,
            last: found.last,
            last_clock: found.clocks.last(),
            segments: found.segments.into(),
            epochs: found.epochs,
            cache: Cache::new(options.cache_bytes),
        }));
        let spares = SegmentPool::new(
            Arc::clone(&disk),
            options.segment_bytes,
            found.next_id,
            options.preallocate,
        )?;
        let mut writer = Self {
            disk,
            state: Arc::clone(&state),
            spares,
            segment_bytes: options.segment_bytes,
            end,
            durable: FRAMES_START,
            sync_mark: SyncMarkFile::default(),
            clocks: found.clocks,
            marked: FRAMES_START,
            poisoned: false,
            damaged: found.damaged,
            after_damage: Vec::new(),
            buffer: Vec::new(),
        };
        for spare in found.spares {
            writer.spares.adopt(spare)?;
        }
        if writer.damaged.is_some() {
            writer.after_damage = found.dead;
        } else {
            writer.repair(found.known_durable, found.torn.is_some(), found.dead)?;
        }
        writer.spares.preallocate();
        Ok((writer, LogReader { state }, recovered))
    }

    /// Makes the recovered entries durable and the log writable.
    fn repair(
        &mut self,
        known_durable: u32,
        has_torn_tail: bool,
        dead: Vec<LooseFile>,
    ) -> Result<(), LogError> {
        let newest = self.state.read().segments.back().cloned();
        if let Some(newest) = newest {
            self.make_durable(&newest, known_durable)?;
        }
        for file in dead {
            self.spares.recycle(file)?;
        }
        if has_torn_tail || self.state.read().segments.is_empty() {
            self.roll()?;
        }
        Ok(())
    }

    /// Rewrites and syncs the data that is not known to be durable. After a failed fsync the kernel
    /// may mark unwritten pages clean, so recovery may have read them from the page cache only.
    fn make_durable(&mut self, newest: &Segment, known_durable: u32) -> Result<(), LogError> {
        let file = newest.file.as_ref();
        newest
            .header
            .write(file)
            .map_err(LogError::io("write a segment's header"))?;
        let mut unsynced = vec![0; newest.end.saturating_sub(known_durable) as usize];
        let count = file
            .read_at(&mut unsynced, u64::from(known_durable))
            .map_err(LogError::io("read a segment"))?;
        assert_eq!(count, unsynced.len(), "recovery has read these frames");
        file.write_at(&unsynced, u64::from(known_durable))
            .map_err(LogError::io("write a segment"))?;
        file.sync().map_err(LogError::io("sync a segment"))?;
        self.disk
            .sync_dir()
            .map_err(LogError::io("sync the log's directory"))?;
        self.durable = newest.end;
        self.marked = known_durable;
        self.write_sync_mark(newest.header.id, self.last().index)
    }
}
