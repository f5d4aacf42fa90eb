//! Recovers lost records from log entries that the state had already applied.
//!
//! The log is first [aligned](super::alignment) with the records. If a [replay](super::replay) then derives
//! every lost record, the result is exact. Otherwise only the puts that are known to have taken effect
//! are brought back, and the keys of the other writes are named.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use prost::Message as _;
use standby_core::{Entry, EntryKind, Index, Position};

use super::alignment::{Alignment, Samples, Window};
use super::budget::{Budget, ITEM_BYTES};
use super::replay::{Records, Stretch};
use super::writes::{Touched, Write, digest, quoted};
use crate::command::{self, Command};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::mvccpb::KeyValue;
use crate::state::index::{KeyRange, Rev};
use crate::state::records::is_tombstone;
use crate::state::write::Head;

/// The most writes that are aligned, from the last one back. They are all in memory.
pub(super) const WRITES_MAX: usize = 100_000;

/// Passes each readable log entry after a position to a function.
pub type ReadLog<'a> = &'a dyn Fn(Position, &mut dyn FnMut(Entry)) -> io::Result<()>;
/// Passes each readable record to a function, in order.
pub(super) type ReadRecords<'a> =
    &'a dyn Fn(&mut dyn FnMut(Rev, Bytes) -> io::Result<()>) -> io::Result<()>;

/// What the log has of the gaps.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    pub records: Records,
    /// Whether `records` are exactly the lost ones.
    pub is_exact: bool,
    /// The names of the keys that may have been written in a gap, and are not recovered.
    pub doubtful: BTreeSet<String>,
}

/// A damaged state and its log.
pub(super) struct Sources<'a> {
    pub records: ReadRecords<'a>,
    pub log: ReadLog<'a>,
    /// The position after which the log begins.
    pub base: Position,
    /// The revision that the state had after some of its entries.
    pub checkpoints: BTreeMap<Index, i64>,
    pub applied: Position,
    pub head: Head,
    /// Whether the state may have authentication, an alarm or a mirror.
    pub is_restricted: bool,
    pub budget: Budget,
}

impl Sources<'_> {
    /// `gaps` must be all that the records have, in the order of their starts.
    pub fn recover(&self, gaps: &[RangeInclusive<Rev>]) -> io::Result<Recovered> {
        let window = self.window()?;
        let is_in_gap = |rev: &Rev| gaps.iter().any(|gap| gap.contains(rev));
        let mut samples = Samples::new();
        let mut survivors = BTreeSet::new();
        self.each_record(|rev, kv| {
            // Each aligned revision has a write of its own.
            if self.head.revision.abs_diff(rev.main) < window.writes.len() as u64 {
                survivors.extend(Some(rev).filter(is_in_gap));
                samples.insert(rev.main, kv);
            }
        })?;
        let Some(alignment) = Alignment::find(&window, &samples, self.head.revision) else {
            return Ok(Recovered::default());
        };
        drop(samples);
        let mut recovered = match self.replay(&window, &alignment, gaps)? {
            Some(records) if records.keys().all(is_in_gap) => Recovered {
                records,
                is_exact: true,
                doubtful: BTreeSet::new(),
            },
            _ => known_puts(&window, &alignment, gaps, &|rev| {
                is_in_gap(rev) && !survivors.contains(rev)
            }),
        };
        self.add_values(&mut recovered)?;
        Ok(recovered)
    }

    /// Passes each record up to the state's revision to `visit`, with a digest for its value.
    fn each_record(&self, mut visit: impl FnMut(Rev, KeyValue)) -> io::Result<()> {
        (self.records)(&mut |rev, record| {
            if rev.main <= self.head.revision {
                let mut kv = KeyValue::decode(record)?;
                kv.key = Bytes::copy_from_slice(&kv.key);
                if !is_tombstone(&kv) {
                    kv.value = digest(&kv.value);
                }
                visit(rev, kv);
            }
            Ok(())
        })
    }

    /// The window is empty unless the log has the state's last entry.
    fn window(&self) -> io::Result<Window> {
        let mut window = Window {
            is_restricted: self.is_restricted,
            ..Window::default()
        };
        // The first is the index after which the window begins, and the others are those of its writes.
        let mut indexes = VecDeque::from([self.base.index]);
        let mut has_applied = false;
        let mut bytes = 0;
        (self.log)(self.base, &mut |entry| {
            if has_applied {
                return;
            }
            has_applied = entry.position == self.applied;
            let begins_history = entry.kind == EntryKind::Open && !entry.payload.is_empty();
            let command = (entry.kind == EntryKind::Data).then(|| command::decode(entry.payload));
            let is_opaque = matches!(command, Some(Ok(Command::Mirror(_)) | Err(_)));
            window.is_restricted |=
                is_opaque || matches!(command, Some(Ok(Command::Auth(_) | Command::Alarm(_))));
            let write = command.and_then(Result::ok).and_then(Write::of);
            indexes.extend(write.is_some().then_some(entry.position.index));
            bytes += write.as_ref().map_or(0, Write::bytes);
            window.writes.extend(write.map(Write::digested));
            if begins_history || is_opaque {
                window.writes.clear();
                indexes = [entry.position.index].into();
                bytes = 0;
            }
            while window.writes.len() > WRITES_MAX || !self.budget.fits(bytes) {
                bytes -= window.writes.pop_front().as_ref().map_or(0, Write::bytes);
                indexes.pop_front();
            }
        })?;
        window.known_revision = match indexes[0] {
            Index(0) => Some(Head::EMPTY.revision),
            start => self
                .checkpoints
                .range(start..)
                .next()
                .map(|(_, revision)| *revision),
        };
        Ok(if has_applied {
            window
        } else {
            Window::default()
        })
    }

    /// Replays the log from the last known write before the gaps to their end.
    fn replay(
        &self,
        window: &Window,
        alignment: &Alignment,
        gaps: &[RangeInclusive<Rev>],
    ) -> io::Result<Option<Records>> {
        let first = gaps.iter().map(|gap| gap.start().main).min();
        let last = gaps.iter().map(|gap| gap.end().main).max();
        let start = alignment
            .revisions()
            .rfind(|revision| Some(*revision) <= first && alignment.writer_of(*revision).is_some());
        // After a compaction, compares cannot be evaluated, and versions cannot be derived.
        let start = start.filter(|start| *start > self.head.compacted);
        let Some((start, last)) = start.zip(last) else {
            return Ok(None);
        };
        let last = last.clamp(start, self.head.revision);
        let writes = *alignment.candidates(start).start()..=*alignment.candidates(last).end();
        let touched = Touched::by(window.writes.range(writes));
        let stretch = self.stretch(start..last + 1, &touched)?;
        Ok(stretch.and_then(|stretch| stretch.replay(window, alignment)))
    }

    /// Returns `None` if the stretch does not fit in memory.
    fn stretch(&self, revisions: Range<i64>, touched: &Touched<'_>) -> io::Result<Option<Stretch>> {
        let mut stretch = Stretch {
            revisions,
            before: BTreeMap::new(),
            survivors: Records::new(),
        };
        let size = |kv: &KeyValue| ITEM_BYTES + kv.key.len();
        let mut bytes = 0;
        self.each_record(|rev, kv| {
            if rev.main >= stretch.revisions.end || !self.budget.fits(bytes) {
                return;
            }
            if rev.main >= stretch.revisions.start {
                bytes += size(&kv);
                stretch.survivors.insert(rev, kv);
                return;
            }
            bytes -= stretch
                .before
                .remove(&kv.key)
                .map_or(0, |(_, old)| size(&old));
            if touched.includes(&kv) && !is_tombstone(&kv) {
                bytes += size(&kv);
                stretch.before.insert(kv.key.clone(), (rev, kv));
            }
        })?;
        Ok(self.budget.fits(bytes).then_some(stretch))
    }

    /// Replaces the digests by the values. The log may lack that of a put which kept an older value.
    fn add_values(&self, recovered: &mut Recovered) -> io::Result<()> {
        // Each digest has the number of its records, which are later encoded one by one.
        let mut values = HashMap::<_, (usize, Option<Bytes>)>::new();
        for kv in recovered.records.values() {
            values.entry(kv.value.clone()).or_default().0 += 1;
        }
        let mut bytes = 0;
        (self.log)(self.base, &mut |entry| {
            for put in Write::in_entry(entry).iter().flat_map(Write::puts) {
                if let Some((count, value @ None)) = values.get_mut(&digest(&put.value))
                    && self.budget.fits(bytes + *count * put.value.len())
                {
                    bytes += *count * put.value.len();
                    *value = Some(Bytes::copy_from_slice(&put.value));
                }
            }
        })?;
        recovered.records.retain(|_, kv| {
            if let (_, Some(value)) = &values[&kv.value] {
                kv.value = value.clone();
            } else if !is_tombstone(kv) {
                recovered.doubtful.insert(quoted(&kv.key));
                recovered.is_exact = false;
                return false;
            }
            true
        });
        Ok(())
    }
}

/// Recovers the lost puts whose revision is known, and names the keys of the other writes in the gaps.
fn known_puts(
    window: &Window,
    alignment: &Alignment,
    gaps: &[RangeInclusive<Rev>],
    is_lost: &dyn Fn(&Rev) -> bool,
) -> Recovered {
    let is_in_gap = |main: &i64| {
        gaps.iter()
            .any(|gap| (gap.start().main..=gap.end().main).contains(main))
    };
    let mut recovered = Recovered::default();
    let mut first_write = window.writes.len();
    let mut named_below = 0;
    for main in alignment.revisions().filter(is_in_gap) {
        let (earliest, latest) = alignment.candidates(main).into_inner();
        first_write = first_write.min(earliest);
        let writer = alignment.writer_of(main);
        let Some(puts) = writer.and_then(|at| window.writes[at].certain_puts()) else {
            let candidates = window.writes.range(earliest.max(named_below)..=latest);
            recovered.doubtful.extend(candidates.flat_map(Write::names));
            named_below = latest + 1;
            continue;
        };
        let puts = (0..).map(|sub| Rev { main, sub }).zip(puts);
        for (rev, put) in puts.filter(|(rev, _)| is_lost(rev)) {
            let kv = KeyValue {
                key: put.key.clone(),
                create_revision: main,
                mod_revision: main,
                version: 1,
                value: put.value.clone(),
                lease: put.lease,
            };
            recovered.records.insert(rev, kv);
        }
    }
    recovered.drop_deleted(window.writes.range(first_write..));
    recovered
}

impl Recovered {
    /// A tombstone may be lost or compacted, so a key that `writes` may have deleted is not brought back.
    fn drop_deleted<'a>(&mut self, writes: impl Iterator<Item = &'a Write>) {
        let keys: BTreeSet<_> = self.records.values().map(|kv| kv.key.clone()).collect();
        let mut deleted = BTreeSet::new();
        let mut revoked = BTreeSet::new();
        for write in writes {
            if let Write::RevokeLease(id) = write {
                revoked.insert(*id);
            }
            for change in write.changes() {
                if let Request::RequestDeleteRange(delete) = change {
                    let bounds = KeyRange::new(&delete.key, &delete.range_end).bounds();
                    deleted.extend(keys.range::<[u8], _>(bounds));
                }
            }
        }
        let dropped = self.records.extract_if(.., |_, kv| {
            deleted.contains(&kv.key) || revoked.contains(&kv.lease)
        });
        self.doubtful.extend(dropped.map(|(_, kv)| quoted(&kv.key)));
    }
}

#[cfg(test)]
mod tests;
