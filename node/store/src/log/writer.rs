//! The log's single writer: appends, syncs, truncates and releases.
//!
//! Crash safety depends on ordering. A segment is synced before the next one starts, its name is
//! durable before its header is written, and its header before its first frame. Truncation never
//! erases frames: it starts a segment whose base is the truncation point, which supersedes the
//! later entries of earlier segments.

mod start;

use std::sync::Arc;

use parking_lot::RwLock;
use standby_core::{Entry, Index, Position};
use uuid::Uuid;

use super::clock::RecentClocks;
use super::error::{Damage, LogError};
use super::frame::{FRAME_HEADER_BYTES, encode_frame, frame_bytes};
use super::reader::State;
use super::recovery::LooseFile;
use super::segment::{
    FRAMES_START, Header, Segment, StartKind, segment_name, spare_name, write_mark,
};
use super::segment_pool::SegmentPool;
use super::sync_mark::{SyncMark, SyncMarkFile};
use crate::disk::Disk;
use crate::limits::{FRAME_PAYLOAD_MAX_BYTES, WRITE_BUFFER_RETAINED_BYTES};

/// The write handle of a log, owned by one thread.
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    state: Arc<RwLock<State>>,
    spares: SegmentPool,
    segment_bytes: u64,
    /// Offset of the next frame in the newest segment.
    end: u32,
    /// Offset below which the newest segment is durable.
    durable: u32,
    /// The offset recorded in the newest segment's mark.
    marked: u32,
    sync_mark: SyncMarkFile,
    clocks: RecentClocks,
    poisoned: bool,
    damaged: Option<Damage>,
    /// Segment files after the damage, kept until the log is truncated or reset.
    after_damage: Vec<LooseFile>,
    buffer: Vec<u8>,
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter")
            .field("base", &self.base())
            .field("last", &self.last())
            .field("poisoned", &self.poisoned)
            .finish_non_exhaustive()
    }
}

impl LogWriter {
    /// Appends entries. They are readable at once and durable after [`LogWriter::sync`].
    ///
    /// # Errors
    /// [`LogError::TooLarge`], [`LogError::NoSpace`] and [`LogError::Damaged`] leave the log
    /// unchanged. After [`LogError::Io`] the process must exit.
    ///
    /// # Panics
    /// If the indexes are not consecutive or an epoch decreases.
    pub fn append(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        self.check_undamaged()?;
        self.check_entries(entries)?;
        let new_segments = self.segments_needed(entries);
        self.poison_on_fatal(|log| {
            log.spares.reserve(new_segments)?;
            let mut rest = entries;
            loop {
                let count_fitting = log.count_fitting(rest);
                let (now, later) = rest.split_at(count_fitting);
                log.write(now)?;
                if later.is_empty() {
                    return Ok(());
                }
                log.sync_newest()?;
                log.roll()?;
                rest = later;
            }
        })?;
        self.spares.preallocate();
        Ok(())
    }

    /// Makes all appended entries durable.
    ///
    /// # Errors
    /// After [`LogError::Io`] the process must exit.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.check_usable()?;
        self.poison_on_fatal(Self::sync_newest)
    }

    /// Records on disk how far the log is durable. Each frame records this for earlier frames; the
    /// mark covers the last ones, so that their corruption is not mistaken for a torn tail. It
    /// costs a sync if anything was appended, so call it when idle or at shutdown.
    ///
    /// # Errors
    /// After [`LogError::Io`] the process must exit.
    pub fn mark(&mut self) -> Result<(), LogError> {
        self.check_undamaged()?;
        if self.marked == self.end {
            return Ok(());
        }
        self.poison_on_fatal(|log| {
            log.sync_newest()?;
            let (file, context) =
                log.newest(|newest| (Arc::clone(&newest.file), newest.header.context()));
            write_mark(file.as_ref(), context, log.durable)
                .map_err(LogError::io("write a mark"))?;
            file.sync().map_err(LogError::io("sync a segment"))?;
            log.marked = log.durable;
            Ok(())
        })
    }

    /// Durably removes all entries after `index`. This also clears the damaged state, so the volume
    /// of a damaged log must renew its identity first.
    ///
    /// # Errors
    /// [`LogError::NoSpace`] leaves the log unchanged. After [`LogError::Io`] the process must
    /// exit.
    ///
    /// # Panics
    /// If `index` is neither in the log nor its base.
    pub fn truncate_after(&mut self, index: Index) -> Result<(), LogError> {
        self.check_usable()?;
        let new_last = self.state.read().position_of(index);
        let new_last =
            new_last.expect("the truncation point lies between the base and the last entry");
        if self.state.read().segments.is_empty() {
            return self.reset(new_last);
        }
        if new_last == self.last() && self.damaged.is_none() {
            return Ok(());
        }
        self.poison_on_fatal(|log| {
            log.spares.reserve(1)?;
            log.sync_newest()?;
            let newest = log.begin_segment(new_last, StartKind::Continue)?;
            log.replace_dead(newest, |old| old.header.base.index >= new_last.index)
        })
    }

    /// Atomically empties the log and sets its base to a snapshot's position. Clears the damaged
    /// state, like [`LogWriter::truncate_after`].
    ///
    /// # Errors
    /// [`LogError::NoSpace`] leaves the log unchanged. After [`LogError::Io`] the process must
    /// exit.
    pub fn reset(&mut self, base: Position) -> Result<(), LogError> {
        self.check_usable()?;
        self.poison_on_fatal(|log| {
            let newest = log.begin_segment(base, StartKind::Reset)?;
            log.replace_dead(newest, |_| true)
        })
    }

    /// Releases the oldest segments whose entries all lie below `index`, until the log takes at
    /// most `keep_bytes`. The base advances to the entry before the first one kept.
    ///
    /// # Errors
    /// After [`LogError::Io`] the process must exit.
    pub fn release_excess(&mut self, index: Index, keep_bytes: u64) -> Result<(), LogError> {
        self.check_undamaged()?;
        self.poison_on_fatal(|log| {
            while log.disk_bytes() > keep_bytes
                && let Some(file) = log.release_first(index)
            {
                log.spares.recycle(file)?;
            }
            Ok(())
        })
    }

    /// Whether the log is undamaged and still holds every entry from the first.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.damaged.is_none() && self.base() == Position::START
    }

    /// The position before the first entry.
    #[must_use]
    pub fn base(&self) -> Position {
        self.state.read().base
    }

    /// The position of the last entry, or the base if the log is empty.
    #[must_use]
    pub fn last(&self) -> Position {
        self.state.read().last
    }

    /// Bytes used by the segments, excluding spare files.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.state
            .read()
            .segments
            .iter()
            .map(|segment| u64::from(segment.size))
            .sum()
    }

    /// The largest allowed payload in bytes.
    #[must_use]
    pub fn payload_max_bytes(&self) -> usize {
        let capacity = usize::try_from(self.segment_bytes - u64::from(FRAMES_START));
        capacity.map_or(FRAME_PAYLOAD_MAX_BYTES, |capacity| {
            (capacity - FRAME_HEADER_BYTES).min(FRAME_PAYLOAD_MAX_BYTES)
        })
    }

    fn check_usable(&self) -> Result<(), LogError> {
        (!self.poisoned).ok_or(LogError::Poisoned)
    }

    fn check_undamaged(&self) -> Result<(), LogError> {
        self.check_usable()?;
        self.damaged
            .clone()
            .map_or(Ok(()), |damage| Err(LogError::Damaged(damage)))
    }

    /// Runs a disk operation, and poisons the writer if it fails fatally.
    fn poison_on_fatal(
        &mut self,
        operation: impl FnOnce(&mut Self) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let outcome = operation(self);
        self.poisoned |= outcome.as_ref().is_err_and(LogError::is_fatal);
        outcome
    }

    fn check_entries(&self, entries: &[Entry]) -> Result<(), LogError> {
        let max_bytes = self.payload_max_bytes();
        let mut last = self.last();
        for Entry {
            position, payload, ..
        } in entries
        {
            assert_eq!(
                position.index,
                last.index.next(),
                "log indexes must be consecutive"
            );
            assert!(
                position.epoch >= last.epoch,
                "epochs must not decrease: {position} after {last}"
            );
            last = *position;
            if payload.len() > max_bytes {
                let index = position.index;
                let payload_bytes = payload.len();
                return Err(LogError::TooLarge {
                    index,
                    payload_bytes,
                    max_bytes,
                });
            }
        }
        Ok(())
    }

    fn newest<T>(&self, take: impl FnOnce(&Segment) -> T) -> T {
        take(
            self.state
                .read()
                .segments
                .back()
                .expect("an undamaged log has a segment"),
        )
    }

    /// Returns how many new segments the entries need.
    fn segments_needed(&self, entries: &[Entry]) -> usize {
        let mut at = u64::from(self.end);
        let mut size = self.newest(|newest| u64::from(newest.size));
        let mut count = 0;
        for entry in entries {
            let bytes = frame_bytes(entry.payload.len()) as u64;
            if at + bytes > size {
                count += 1;
                (at, size) = (u64::from(FRAMES_START), self.segment_bytes);
            }
            at += bytes;
        }
        count
    }

    /// Returns how many of the entries fit in the newest segment.
    fn count_fitting(&self, entries: &[Entry]) -> usize {
        let size = self.newest(|newest| u64::from(newest.size));
        let mut at = u64::from(self.end);
        let fits = |entry: &&Entry| {
            at += frame_bytes(entry.payload.len()) as u64;
            at <= size
        };
        entries.iter().take_while(fits).count()
    }

    /// Writes entries to the newest segment in a single write. They must fit.
    fn write(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        if entries.is_empty() {
            return Ok(());
        }
        let (file, context) =
            self.newest(|newest| (Arc::clone(&newest.file), newest.header.context()));
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        for entry in entries {
            encode_frame(context, self.durable, entry, &mut buffer);
        }
        file.write_at(&buffer, u64::from(self.end))
            .map_err(LogError::io("write a segment"))?;
        let written = u32::try_from(buffer.len()).expect("the entries fit in the segment");
        self.end += written;
        buffer.shrink_to(WRITE_BUFFER_RETAINED_BYTES);
        self.buffer = buffer;
        let mut state = self.state.write();
        for entry in entries {
            self.clocks.record(state.last, entry);
            state.push(entry);
        }
        state.last_clock = self.clocks.last();
        Ok(())
    }

    fn sync_newest(&mut self) -> Result<(), LogError> {
        if self.durable == self.end {
            return Ok(());
        }
        let (file, segment) = self.newest(|newest| (Arc::clone(&newest.file), newest.header.id));
        file.sync().map_err(LogError::io("sync a segment"))?;
        self.durable = self.end;
        if self.damaged.is_some() {
            // The old sync mark may be the only proof of the damage, so it stays until the log is truncated.
            return Ok(());
        }
        self.write_sync_mark(segment, self.last().index)
    }

    /// Records that the newest segment is durable through the entry `index`.
    fn write_sync_mark(&mut self, segment: u64, index: Index) -> Result<(), LogError> {
        let mark = SyncMark {
            segment,
            offset: self.durable,
            index,
        };
        let written = self.sync_mark.write(self.disk.as_ref(), mark);
        written.map_err(LogError::io("write the sync mark"))
    }

    /// Durably starts a segment. Earlier segments must be durable, unless this one supersedes them.
    fn begin_segment(
        &mut self,
        base: Position,
        start_kind: StartKind,
    ) -> Result<Segment, LogError> {
        self.spares.reserve(1)?;
        let spare = self.spares.take();
        let id = self.spares.next_id();
        let (salt, _) = Uuid::new_v4().as_u64_pair();
        let size = u32::try_from(self.segment_bytes).expect("the segment size was validated");
        let header = Header {
            id,
            salt,
            base,
            start_kind,
            size,
        };
        self.disk
            .rename(&spare_name(spare.id), &segment_name(id))
            .and_then(|()| self.disk.sync_dir())
            .map_err(LogError::io("rename a spare to a segment"))?;
        if start_kind == StartKind::Reset {
            self.clocks = RecentClocks::default();
        }
        let clock = self.clocks.truncate_after(base.index);
        clock
            .map_or(Ok(()), |clock| {
                clock.write(spare.file.as_ref(), header.context())
            })
            .and_then(|()| header.write(spare.file.as_ref()))
            .and_then(|()| spare.file.sync())
            .map_err(LogError::io("write a segment's header"))?;
        (self.end, self.durable, self.marked) = (FRAMES_START, FRAMES_START, FRAMES_START);
        self.write_sync_mark(id, base.index)?;
        Ok(Segment::new(header, clock, spare.file, size))
    }

    /// Rolls over to a new segment. The current one must be durable.
    fn roll(&mut self) -> Result<(), LogError> {
        let segment = self.begin_segment(self.last(), StartKind::Continue)?;
        self.state.write().segments.push_back(segment);
        Ok(())
    }

    /// Completes a truncation or reset: switches to `newest`, drops the truncated entries from
    /// memory, and recycles the superseded segments.
    fn replace_dead(
        &mut self,
        newest: Segment,
        dead: impl Fn(&Segment) -> bool,
    ) -> Result<(), LogError> {
        let new_last = newest.header.base;
        let mut state = self.state.write();
        let (removed, kept): (Vec<_>, Vec<_>) = state.segments.drain(..).partition(dead);
        state.segments = kept.into();
        if state.segments.is_empty() {
            state.base = new_last;
            state.epochs.clear();
            state.cache.clear();
        }
        state.last_clock = newest.clock_before;
        state.segments.push_back(newest);
        state.last = new_last;
        state.epochs.retain(|(_, first)| *first <= new_last.index);
        state.cache.truncate_after(new_last.index);
        drop(state);
        self.damaged = None;
        let removed = removed.into_iter().map(|segment| LooseFile {
            id: segment.header.id,
            file: segment.file,
        });
        for file in removed
            .chain(std::mem::take(&mut self.after_damage))
            .collect::<Vec<_>>()
        {
            self.spares.recycle(file)?;
        }
        Ok(())
    }

    /// Removes the oldest segment from the chain, if it is not the newest and lies entirely below
    /// `index`.
    fn release_first(&mut self, index: Index) -> Option<LooseFile> {
        let mut state = self.state.write();
        let next = state.segments.get(1)?.header.base;
        if next.index >= index {
            return None;
        }
        let old = state.segments.pop_front()?;
        state.base = next;
        let above = next.index.next();
        let removed = state.epochs.partition_point(|(_, first)| *first <= above);
        state.epochs.drain(..removed.saturating_sub(1));
        if let Some((_, first)) = state.epochs.first_mut() {
            *first = (*first).max(above);
        }
        Some(LooseFile {
            id: old.header.id,
            file: old.file,
        })
    }
}
