//! Builds a state from the [`Remains`] of a damaged engine, and reports what may be lost.
//!
//! Lost records are first recovered from the log, as far as it still has their entries. Any other
//! may have been the newest version or the deletion of any key. So the report can only name
//! revisions: a key that changed after the last lost revision is current, and any other may not be.

mod alignment;
mod budget;
mod keys;
mod recovery;
mod replay;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use bytes::Bytes;
use prost::Message as _;
use standby_core::{Index, Position};
use standby_store::engine::{Batch, Engine as _, FjallEngine, Gap, Remains};

use self::budget::Budget;
use self::keys::{Keys, Survey};
use self::recovery::{ReadLog, Sources, WRITES_MAX};
use self::writes::{Write, quoted};
use super::index::Rev;
use super::records::{self, Metadata};
use super::write::Head;
use crate::auth::{self, AuthStore, ENABLED_KEY, ROOT, TOKEN_KEY};
use crate::memory::Memory;
use crate::pb::statepb;

/// The TTL of a lease whose record is lost. Its holder has that long to renew it.
const LOST_LEASE_TTL_S: i64 = 3600;
const BATCH_BYTES: usize = 1 << 20;
/// The most keys that one line of the report names as a hint within a reported range.
const NAMED_KEYS_MAX: usize = 100;

/// A state that can be built from a damaged engine.
pub struct Salvage {
    remains: Remains,
    /// All pairs other than records: the leases, the metadata, the alarms and the auth state.
    hot: BTreeMap<Bytes, Bytes>,
    keys: Keys,
    memory_limit: Option<u64>,
    /// The lost records that the log had.
    recovered: BTreeMap<Rev, Bytes>,
    /// The highest revision to keep.
    pub revision: i64,
    /// The applied position, unless it is lost.
    pub applied: Option<Position>,
    /// What is or may be lost. Empty if the state is exact.
    pub losses: Vec<String>,
    /// Whether authentication is off in the new state, and may have been on.
    pub may_disable_auth: bool,
}

impl Salvage {
    /// The engine's key under which the position of each checkpoint is stored.
    pub const CHECKPOINT_KEY: &[u8] = records::META_APPLIED;

    /// The position in a value of that key.
    pub fn position_in(checkpoint: &Bytes) -> Option<Position> {
        records::decode_position(checkpoint)
    }

    /// The revision of the last record in `dir`, if the engine there may have lost its position.
    pub fn revision_without_position(dir: &Path) -> io::Result<Option<i64>> {
        let hot = records::HOT_KEYS_FROM;
        if !FjallEngine::exists(dir) || Remains::has_latest(dir, hot, records::META_APPLIED)? {
            return Ok(None);
        }
        let mut last = None;
        for pair in Remains::read_outdated(dir, hot)?.pairs() {
            last = last.max(records::record_rev(&pair?.0));
        }
        Ok(last.map(|rev| rev.main))
    }

    /// Whether any record is left.
    pub fn has_keys(&self) -> bool {
        self.keys.has_any
    }

    /// Reads all of `remains`. The log begins after `base`, and `replays` says whether it has the entries
    /// after a position.
    pub fn plan(
        remains: Remains,
        replays: &dyn Fn(Position) -> bool,
        base: Position,
        log: ReadLog<'_>,
        memory_limit: Option<u64>,
    ) -> io::Result<Self> {
        let mut hot = BTreeMap::new();
        for pair in remains.pairs() {
            let (key, value) = pair?;
            if key >= records::HOT_KEYS_FROM {
                hot.insert(key, value);
            }
        }
        let number = |key: &[u8]| hot.get(key).and_then(|value| records::decode_number(value));
        if number(records::META_FORMAT).is_some_and(|format| format != records::FORMAT) {
            return Err(io::Error::other("the state has a newer format"));
        }
        let applied = hot.get(records::META_APPLIED);
        let applied = applied.and_then(|value| records::decode_position(value));
        let applied = applied.filter(|_| !remains.is_doubtful(records::META_APPLIED));
        let head = Head {
            revision: number(records::META_REVISION).unwrap_or(Head::EMPTY.revision),
            compacted: number(records::META_COMPACTED).unwrap_or(Head::EMPTY.compacted),
        };
        // Records after the stored revision are kept, unless they are part of an unfinished entry,
        // or the log will write them again.
        let ends_at_head = !remains.is_doubtful(records::META_REVISION)
            && (hot.contains_key(records::META_PARTIAL) || applied.is_some_and(replays));
        let mut salvage = Self {
            losses: Vec::new(),
            recovered: BTreeMap::new(),
            remains,
            hot,
            keys: Keys::default(),
            memory_limit,
            revision: if ends_at_head {
                head.revision
            } else {
                i64::MAX
            },
            applied,
            may_disable_auth: false,
        };
        if let Some(applied) = applied.filter(|_| ends_at_head) {
            salvage.recover_gaps(log, base, applied, head)?;
        }
        let causes = salvage.remains.gaps.iter().map(|gap| gap.cause.clone());
        salvage.losses.splice(..0, causes.collect::<BTreeSet<_>>());
        let missing = salvage.read_records(head)?;
        if salvage.revision > head.revision {
            // The records are later than the position, so the log would apply some writes twice.
            salvage.applied = None;
        }
        if !salvage.losses.is_empty() || salvage.applied.is_none() {
            salvage.describe_records(&missing);
            salvage.describe_replay(log)?;
            salvage.replace_lost_leases();
            salvage.salvage_auth()?;
            salvage.reset_metadata();
        }
        Ok(salvage)
    }

    /// Passes each readable or recovered record that is kept to `visit`, in order.
    fn each_record(&self, visit: &mut dyn FnMut(Rev, Bytes) -> io::Result<()>) -> io::Result<()> {
        let mut recovered = self.recovered.iter().peekable();
        for pair in self.remains.pairs() {
            let (key, record) = pair?;
            let Some(rev) = records::record_rev(&key).filter(|rev| rev.main <= self.revision)
            else {
                break;
            };
            while let Some((earlier, record)) = recovered.next_if(|(lost, _)| **lost < rev) {
                visit(*earlier, record.clone())?;
            }
            visit(rev, record)?;
        }
        recovered.try_for_each(|(rev, record)| visit(*rev, record.clone()))
    }

    /// Recovers what the log has of the gaps among the records, and removes them if that is everything.
    fn recover_gaps(
        &mut self,
        log: ReadLog<'_>,
        base: Position,
        applied: Position,
        head: Head,
    ) -> io::Result<()> {
        let is_among_records = |gap: &Gap| gap.touches(&[records::RECORD]);
        let bounds = |gap: &Gap| {
            Some(records::record_rev(&gap.from)?..=records::record_rev(gap.through.as_deref()?)?)
        };
        let gaps = self.remains.gaps.iter().filter(|gap| is_among_records(gap));
        let gaps: Option<Vec<_>> = gaps.map(bounds).collect();
        let Some(mut gaps) = gaps.filter(|gaps| !gaps.is_empty()) else {
            return Ok(());
        };
        gaps.sort_by_key(|gap| *gap.start());
        let restricts = |key: &Bytes| {
            key.starts_with(&[records::ALARM]) || key == ENABLED_KEY || key == records::META_MIRROR
        };
        let sources = Sources {
            records: &|visit| self.each_record(visit),
            log,
            base,
            checkpoints: self.checkpoints()?,
            applied,
            head,
            is_restricted: self.hot.keys().any(restricts) || self.has_doubtful_rules(),
            budget: Budget::within(self.memory_limit),
        };
        let found = sources.recover(&gaps)?;
        let lacked_memory = sources.budget.was_exceeded();
        if found.is_exact {
            self.remains.gaps.retain(|gap| !is_among_records(gap));
        } else {
            let keys = found.records.values().map(|kv| quoted(&kv.key)).collect();
            self.name_keys("the log has the values, but not the versions, of", &keys);
            self.name_keys("by the log, the lost changes may concern", &found.doubtful);
            if lacked_memory {
                let hint = "a salvage with a higher memory limit may recover more from the log";
                self.losses.push(hint.to_owned());
            }
        }
        let encode = |(rev, kv)| (rev, records::encode_record(&kv));
        self.recovered.extend(found.records.into_iter().map(encode));
        Ok(())
    }

    /// The earlier positions of the state that its journals still have, each with its revision.
    fn checkpoints(&self) -> io::Result<BTreeMap<Index, i64>> {
        let keys = [records::META_APPLIED, records::META_REVISION];
        let mut checkpoints = BTreeMap::new();
        let mut next = self.applied;
        // Each has a write of its own, so any earlier ones precede the writes that are aligned.
        let journaled = self.remains.journaled_together(keys, WRITES_MAX + 1)?;
        for (applied, revision) in journaled.iter().rev() {
            match records::decode_position(applied).zip(records::decode_number(revision)) {
                Some((applied, revision)) if Some(applied) <= next => {
                    checkpoints.entry(applied.index).or_insert(revision);
                    next = Some(applied);
                }
                // A restored journal begins with another cluster's positions.
                _ => break,
            }
        }
        Ok(checkpoints)
    }

    /// Whether damage may have affected the leases, alarms or users, by which a write is refused.
    fn has_doubtful_rules(&self) -> bool {
        let prefixes = [records::LEASE, records::ALARM, auth::KEY_PREFIX];
        prefixes.into_iter().any(|prefix| self.touches(prefix))
    }

    /// Names the writes that the state has yet to apply, and whose outcome may depend on what it has lost.
    fn describe_replay(&mut self, log: ReadLog<'_>) -> io::Result<()> {
        let Some(applied) = self.applied else {
            return Ok(());
        };
        let are_all_doubtful = self.has_doubtful_rules();
        let mut names = BTreeSet::new();
        log(applied, &mut |entry| {
            if let Some(write) = Write::in_entry(entry)
                && (are_all_doubtful || write.is_conditional())
            {
                names.extend(write.names());
            }
        })?;
        // No range of mod revisions covers these keys, so all of them are named.
        if !names.is_empty() {
            self.losses.push(format!(
                "the writes after revision {} are repeated on what is left, and may succeed or \
                 fail differently for {}",
                self.revision,
                Vec::from_iter(names).join(", ")
            ));
        }
        Ok(())
    }

    fn name_keys(&mut self, finding: &str, keys: &BTreeSet<String>) {
        let mut names: Vec<_> = keys.iter().take(NAMED_KEYS_MAX).cloned().collect();
        if keys.len() > names.len() {
            names.push(format!("and {} more keys", keys.len() - names.len()));
        }
        if !names.is_empty() {
            self.losses.push(format!("{finding} {}", names.join(", ")));
        }
    }

    /// Finds each key's newest version, and returns the uncompacted revisions that have no record.
    fn read_records(&mut self, head: Head) -> io::Result<Vec<RangeInclusive<i64>>> {
        let mut missing = Vec::new();
        let mut last = head.compacted.max(Head::EMPTY.revision);
        let mut survey = Survey::default();
        self.each_record(&mut |rev, record| {
            if rev.main > last + 1 {
                missing.push(last + 1..=rev.main - 1);
            }
            last = last.max(rev.main);
            survey.add(rev, &Metadata::decode(record)?);
            Ok(())
        })?;
        self.keys = survey.finish();
        if head.revision > last {
            missing.push(last + 1..=head.revision);
        }
        self.revision = last.max(head.revision);
        Ok(missing)
    }

    /// Whether damage may have affected keys that start with `prefix`.
    fn touches(&self, prefix: u8) -> bool {
        self.remains.gaps.iter().any(|gap| gap.touches(&[prefix]))
    }

    fn describe_records(&mut self, missing: &[RangeInclusive<i64>]) {
        let main = |key: &[u8]| records::record_rev(key).map(|rev| rev.main);
        let bounds = |gap: &Gap| {
            let through = gap.through.as_deref().and_then(main);
            let from = main(&gap.from).unwrap_or(1);
            (from, through.unwrap_or(self.revision))
        };
        let gaps = self.remains.gaps.iter();
        let gaps = gaps.filter(|gap| gap.touches(&[records::RECORD]));
        let gaps: BTreeSet<_> = gaps.map(bounds).collect();
        let Some(last) = gaps.iter().map(|(_, through)| *through).max() else {
            return;
        };
        let join = |ranges: &mut dyn Iterator<Item = (i64, i64)>| {
            let texts = ranges.map(|(from, to)| format!("{from}-{to}"));
            texts.collect::<Vec<_>>().join(", ")
        };
        if !missing.is_empty() {
            let missing = join(&mut missing.iter().map(|range| (*range.start(), *range.end())));
            self.losses.push(format!("revisions {missing} are missing"));
        }
        self.losses.push(format!(
            "changes of revisions {} may be lost, so a key whose mod revision is at most {last} \
             may be outdated or deleted, and other keys may be missing",
            join(&mut gaps.into_iter())
        ));
    }

    /// Grants each lost lease again, because its keys would otherwise never expire.
    fn replace_lost_leases(&mut self) {
        let attached = self.keys.leases.iter().copied();
        let lost = attached.filter(|id| !self.hot.contains_key(&records::lease_key(*id)));
        for id in lost.collect::<BTreeSet<_>>() {
            let lease = statepb::Lease {
                ttl_s: LOST_LEASE_TTL_S,
                granted_index: 0,
            };
            let record = lease.encode_to_vec().into();
            self.hot.insert(records::lease_key(id), record);
            self.losses.push(format!(
                "lease {id:016x} is lost, and is granted again with a TTL of {LOST_LEASE_TTL_S} s"
            ));
        }
    }

    /// If the auth state may be damaged, invalidates all tokens. Also turns authentication off
    /// unless a usable root user is left.
    fn salvage_auth(&mut self) -> io::Result<()> {
        if !self.touches(auth::KEY_PREFIX) {
            return Ok(());
        }
        let mut store = AuthStore::default();
        for (key, value) in &self.hot {
            if key.starts_with(&[auth::KEY_PREFIX]) {
                store.set(key, Some(value)).map_err(io::Error::other)?;
            }
        }
        // The auth revision may have gone back, so no earlier token may stay valid.
        self.hot.remove(TOKEN_KEY);
        let has_root = store
            .users
            .get(ROOT)
            .is_some_and(|root| root.has_role(ROOT));
        self.may_disable_auth = !(store.enabled && has_root);
        let outcome = if self.may_disable_auth {
            self.hot.remove(ENABLED_KEY);
            "authentication will be OFF, even if it was on"
        } else {
            "authentication stays on"
        };
        self.losses.push(format!(
            "changes of users, passwords and roles may be lost, and {outcome}"
        ));
        Ok(())
    }

    /// Reports a lost position or mirror, and resets the metadata that may no longer be true.
    fn reset_metadata(&mut self) {
        if self.applied.is_none() {
            self.losses.push(format!(
                "the state's position is lost, so any writes after revision {} are too",
                self.revision
            ));
        }
        // The mirror's record stays, because the log's mirror commands must still apply. The
        // revision jump that follows the salvage removes it.
        if self.hot.contains_key(records::META_MIRROR) {
            let loss = "the cluster stops following its source, and accepts writes; while the \
                        source has the data, copy it again into a new cluster instead";
            self.losses.push(loss.to_owned());
        }
        // Damage can bring compacted records back, so the sweep must run again. An unfinished entry
        // or restore cannot be continued.
        for key in [
            records::META_SWEPT,
            records::META_PARTIAL,
            records::RESTORE_CURSOR,
        ] {
            self.hot.remove(key);
        }
        for (key, number) in [
            (records::META_FORMAT, records::FORMAT),
            (records::META_REVISION, self.revision),
        ] {
            self.hot.insert(key.into(), records::encode_number(number));
        }
    }

    /// Durably writes the state, at `applied`, as a new engine in `dir`.
    pub fn write(&self, dir: &Path, applied: Position) -> io::Result<()> {
        let options = Memory::new(self.memory_limit).size_engine(&records::engine_options());
        let engine = FjallEngine::open(dir, &options).map_err(io::Error::other)?;
        let write = |batch| engine.write(batch).map_err(io::Error::other);
        let mut batch = Batch::default();
        let mut bytes = 0;
        let mut put = |key: Bytes, value: Bytes| {
            bytes += key.len() + value.len();
            batch.put(key, value);
            if bytes >= BATCH_BYTES {
                write(std::mem::take(&mut batch))?;
                bytes = 0;
            }
            io::Result::Ok(())
        };
        self.each_record(&mut |rev, record| {
            if self.losses.is_empty() || self.keys.keeps(&Metadata::decode(&record[..])?.key, rev) {
                put(records::record_key(rev), record)?;
            }
            Ok(())
        })?;
        for (key, value) in &self.hot {
            put(key.clone(), value.clone())?;
        }
        batch.put(records::META_APPLIED, records::encode_position(applied));
        write(batch)?;
        engine.persist().map_err(io::Error::other)
    }
}
