//! Reclaims the space of dead records, by copying the live ones of the emptiest segment to a new one.
//!
//! While at most a quarter of the bytes are dead, nothing is copied. Beyond that, the emptiest
//! segment is at least a quarter dead, which bounds the copying that a freed byte costs.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Shared;
use super::append::Appender;
use super::file::SegmentFile;
use super::format::Dead;
use super::index::{Index, Key};
use super::list::{List, Segment};
use super::read::Records;
use crate::engine::{EngineError, Reclaimed};
use crate::limits::{
    COLLECT_DEAD_DIVISOR, COLLECT_LOW_DEAD_DIVISOR, COLLECT_LOW_FREE_BYTES,
    COLLECT_PINNED_SEGMENTS, COLLECT_SMALL_DIVISOR, ENGINE_DELETE_PAUSE_FACTOR,
    ENGINE_DELETE_PAUSE_MAX_MS, ENGINE_FLUSH_FREE_BYTES, ENGINE_MERGE_SYNC_BYTES,
    RECORDS_PER_SEGMENT_MAX,
};

pub(super) type Group = Vec<Arc<Segment>>;

#[derive(Default)]
pub(super) struct Collections {
    running: Mutex<()>,
    /// The files that no checkpoint lists any more, with their sizes.
    retired: Mutex<Vec<(Arc<SegmentFile>, u64)>>,
    /// For each image, a number above those of its segments.
    images: Mutex<Vec<Weak<u64>>>,
}

impl Collections {
    /// Records an image of the segments below `id`, until the result is dropped. Collecting those
    /// takes space and frees none, so only a few are collected meanwhile.
    pub fn pin_below(&self, id: u64) -> Arc<u64> {
        let pin = Arc::new(id);
        let mut images = self.images.lock();
        images.retain(|it| it.strong_count() > 0);
        images.push(Arc::downgrade(&pin));
        pin
    }

    /// The lowest number of a segment that may be collected.
    fn first_id(&self, pinned_bytes_max: u64) -> u64 {
        let pinned_bytes: u64 = self.retired.lock().iter().map(|(_, bytes)| bytes).sum();
        let images = self.images.lock();
        let pins = images.iter().filter_map(|it| Some(*it.upgrade()?));
        pins.max()
            .filter(|_| pinned_bytes >= pinned_bytes_max)
            .unwrap_or(0)
    }

    /// Removes one retired file that no reader has, and returns whether there was one. It then pauses
    /// for the log's syncs: where freed blocks are discarded at once, a removal occupies the disk.
    fn remove_one(&self) -> bool {
        let mut retired = self.retired.lock();
        let unused = |(file, _): &(Arc<SegmentFile>, u64)| Arc::strong_count(file) == 1;
        let Some(at) = retired.iter().position(unused) else {
            return false;
        };
        let (file, _) = retired.swap_remove(at);
        drop(retired);
        let start = Instant::now();
        file.remove();
        drop(file);
        let pause = start.elapsed() * ENGINE_DELETE_PAUSE_FACTOR;
        sleep(pause.min(Duration::from_millis(ENGINE_DELETE_PAUSE_MAX_MS)));
        true
    }
}

/// What one collection may do.
struct Limits {
    /// The numbers of the segments that it may take.
    ids: Range<u64>,
    /// It copies only if the dead bytes exceed all bytes divided by this.
    dead_divisor: u64,
    /// The disk space for the copy.
    free_bytes: u64,
    segment_bytes: u64,
}

/// Chooses the segments to replace by one. The error is the space that the smallest copy needs.
fn choose(list: &List, limits: &Limits) -> Result<Group, u64> {
    let is_allowed = |it: &Segment| it.footer.is_some() && limits.ids.contains(&it.file.id);
    let empty = list
        .iter()
        .filter(|it| is_allowed(it) && it.live_bytes() == 0);
    let empty: Group = empty.cloned().collect();
    let can_copy = |it: &Segment| is_allowed(it) && !it.is_unreadable();
    let candidates = || list.iter().enumerate().filter(|(_, it)| can_copy(it));
    let dead: u64 = candidates().map(|(_, it)| it.dead_bytes()).sum();
    let all: u64 = candidates().map(|(_, it)| it.index.bytes()).sum();
    if !empty.is_empty() || dead <= all / limits.dead_divisor {
        return Ok(empty);
    }
    // A footer takes less than the records' headers and an eighth of their values.
    let needs = |it: &Segment| it.live_bytes() + it.live_bytes() / 4;
    let useful = || candidates().filter(|(_, it)| it.dead_bytes() > 0);
    let dead_share =
        |it: &Segment| (u128::from(it.dead_bytes()) << 64) / u128::from(it.index.bytes());
    let fitting = useful().filter(|(_, it)| needs(it) <= limits.free_bytes);
    let Some((at, emptiest)) = fitting.max_by_key(|(_, it)| dead_share(it)) else {
        return Err(useful().map(|(_, it)| needs(it)).min().unwrap_or(0));
    };
    // Small neighbors join it, or the segments would get ever smaller and more.
    let mut bytes = needs(emptiest);
    let mut count = emptiest.live_count();
    let mut joins = |it: &&Arc<Segment>| {
        let fits = can_copy(it)
            && it.live_bytes() < limits.segment_bytes / COLLECT_SMALL_DIVISOR
            && bytes + needs(it) <= limits.free_bytes.min(limits.segment_bytes)
            && count + it.live_count() <= RECORDS_PER_SEGMENT_MAX;
        if fits {
            (bytes, count) = (bytes + needs(it), count + it.live_count());
        }
        fits
    };
    let before = list[..at].iter().rev().take_while(&mut joins).count();
    let after = list[at + 1..].iter().take_while(&mut joins).count();
    Ok(list[at - before..=at + after].to_vec())
}

impl Shared {
    /// Does one step of reclaiming space, and returns whether there was one to do.
    pub(super) fn collect_if_due(&self) -> Result<bool, EngineError> {
        if self.collections.remove_one() {
            return Ok(true);
        }
        // Otherwise checkpoints would wait for a defragmentation.
        let running = self.collections.running.try_lock();
        if running.is_none() || self.is_poisoned() {
            return Ok(false);
        }
        self.collect_if_wasteful(0)
    }

    /// Does one collection from `first_id` on, if too much is dead there. The caller has `running`.
    fn collect_if_wasteful(&self, first_id: u64) -> Result<bool, EngineError> {
        let mut limits = self.limits(first_id..u64::MAX);
        limits.dead_divisor = match limits.free_bytes {
            0 => return Ok(false),
            1..COLLECT_LOW_FREE_BYTES => COLLECT_LOW_DEAD_DIVISOR,
            _ => COLLECT_DEAD_DIVISOR,
        };
        let group = choose(&self.list(), &limits).unwrap_or_default();
        Ok(!group.is_empty() && self.collect(group)?)
    }

    /// Reclaims the space of all records that are dead now, unless an image has them.
    pub fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        let _running = self.collections.running.lock();
        let mut appender = self.appender.lock();
        self.check()?;
        let has_dead = self.list().unsealed().is_some_and(|it| it.dead_bytes() > 0);
        if has_dead {
            let free_bytes = self.free_bytes();
            if free_bytes <= ENGINE_FLUSH_FREE_BYTES {
                return Ok(Reclaimed::InsufficientSpace {
                    needed_bytes: ENGINE_FLUSH_FREE_BYTES + 1,
                    free_bytes,
                });
            }
            self.or_poison(self.seal(&mut appender))?;
        }
        // Later segments are left out, so that this ends under any load.
        let end_id = self.dir.next_id();
        drop(appender);
        self.reclaim_below(end_id)
    }

    pub(super) fn reclaim_below(&self, end_id: u64) -> Result<Reclaimed, EngineError> {
        loop {
            while self.collections.remove_one() {}
            let limits = self.limits(0..end_id);
            let chosen = choose(&self.list(), &limits);
            let needed_bytes = match chosen {
                Ok(group) if group.is_empty() => return Ok(Reclaimed::Done),
                Ok(group) if limits.free_bytes > 0 => {
                    self.collect(group)?;
                    // The background thread cannot, and later writes would fill the disk.
                    self.collect_if_wasteful(end_id)?;
                    continue;
                }
                Ok(_) => 1,
                Err(needed_bytes) => needed_bytes,
            };
            return Ok(Reclaimed::InsufficientSpace {
                needed_bytes: needed_bytes + ENGINE_FLUSH_FREE_BYTES,
                free_bytes: self.free_bytes(),
            });
        }
    }

    /// The limits for collecting every dead byte in `ids`. They leave space for a checkpoint.
    fn limits(&self, ids: Range<u64>) -> Limits {
        let segment_bytes = self.options.segment_bytes;
        let free_bytes = self.free_bytes().saturating_sub(ENGINE_FLUSH_FREE_BYTES);
        // A nearly full disk has no space for files that an image keeps.
        let pinned_bytes_max = if free_bytes < COLLECT_LOW_FREE_BYTES {
            0
        } else {
            segment_bytes * COLLECT_PINNED_SEGMENTS
        };
        Limits {
            ids: ids.start.max(self.collections.first_id(pinned_bytes_max))..ids.end,
            dead_divisor: u64::MAX,
            free_bytes,
            segment_bytes,
        }
    }

    /// Replaces the segments by a copy of their live records. Returns `false` if it was stopped.
    fn collect(&self, group: Group) -> Result<bool, EngineError> {
        let mut copy = None;
        if group.iter().any(|it| it.live_bytes() > 0) {
            copy = self.copy(&group)?;
            if copy.is_none() {
                return Ok(false);
            }
        }
        self.replace(group, copy).map(|()| true)
    }

    /// Returns `None` if it was stopped. A failure leaves no trace, so later writes can go on.
    pub(super) fn copy(&self, group: &Group) -> Result<Option<Segment>, EngineError> {
        let mut appender = Appender::create(&self.dir, self.options.summarize)?;
        let file = Arc::clone(appender.file());
        let mut records = Records::new(Arc::new(List::new(group.clone())), 0..Key::MAX, false);
        let mut index = Index::default();
        let mut synced_bytes = 0;
        let copied = loop {
            let step = records.next_with(|key, value| {
                index.push(key, value.len());
                appender.append(key, value)?;
                if appender.bytes() - synced_bytes < ENGINE_MERGE_SYNC_BYTES as u64 {
                    return Ok(());
                }
                synced_bytes = appender.bytes();
                appender.flush().and_then(|()| file.sync())
            });
            match step {
                _ if self.is_stopped.load(Ordering::Relaxed) => break Ok(None),
                Some(Ok(())) => {}
                Some(Err(error)) => break Err(error),
                None => {
                    break appender
                        .seal(&index)
                        .and_then(|it| file.sync().map(|()| Some(it)));
                }
            }
        };
        if !matches!(copied, Ok(Some(_))) {
            file.remove();
        }
        index.shrink_to_fit();
        Ok(copied?.map(|footer| Segment::new(file, index, Some(footer), Dead::default())))
    }

    /// Durably puts `copy` in the place of `group`, without the records that have died since.
    pub(super) fn replace(
        &self,
        group: Group,
        mut copy: Option<Segment>,
    ) -> Result<(), EngineError> {
        let ids: HashSet<u64> = group.iter().map(|it| it.file.id).collect();
        Arc::make_mut(&mut self.state.write().list).edit(|segments| {
            let replaced: Group = segments
                .extract_if(.., |it| ids.contains(&it.file.id))
                .collect();
            assert_eq!(replaced.len(), group.len(), "collections do not overlap");
            let Some(mut copy) = copy.take() else { return };
            for now in replaced {
                let before = group.iter().find(|it| it.file.id == now.file.id);
                let Some(before) = before.filter(|it| it.dead_bytes() != now.dead_bytes()) else {
                    continue;
                };
                for entry in now.index.entries() {
                    if before.is_live(entry) && !now.is_live(entry) {
                        let copied = copy.index.find(entry.key);
                        copy.kill(copied.expect("every live record was copied"));
                    }
                }
            }
            segments.push(Arc::new(copy));
        });
        self.checkpoint()?;
        let files = group
            .into_iter()
            .map(|it| (Arc::clone(&it.file), it.file_bytes()));
        self.collections.retired.lock().extend(files);
        Ok(())
    }
}
