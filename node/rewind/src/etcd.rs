//! Rewinds a range of etcd keys.
//!
//! The keys are listed at the target revision and at the current one, and the two listings are
//! merged into a difference. The old and the new value of each key are saved in a file before the
//! first write, because the rewind's own writes can trigger the compaction of either revision.
//!
//! The file never changes. A key's current value shows whether it has been written yet, so the same
//! pass over the file applies a rewind, resumes it and undoes it.

mod apply;
mod gateway;
mod journal;
mod listing;

use std::cmp::Ordering;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use serde_json::json;
use standby_core::texts::etcd::NO_SPACE_ALARM;
use standby_diagnosis::client::Login;
use standby_diagnosis::endpoint::{Dated, Message, REVISION};
use standby_diagnosis::text::escape;
use standby_zeo_transfer::Progress;

use self::gateway::{Gateway, KeyValue, Status};
use self::journal::{Change, Journal, Writer};
use self::listing::Listing;
use crate::limits::CLOCK_SKEW_MAX;
use crate::report::Action;
use crate::{Display, Error, Primary, Report, Result};

/// The keys to rewind.
#[derive(Clone, Debug)]
pub enum Keys {
    /// One key.
    One(Vec<u8>),
    /// The keys that start with these bytes.
    Prefix(Vec<u8>),
    /// Every key.
    All,
}

impl Keys {
    /// The narrowest selection that has every key in the file of an earlier rewind.
    pub fn of_file(path: &Path) -> Result<Self> {
        let journal = Journal::open(path)?;
        let mut changes = journal.read()?;
        let mut keys = Self::All;
        while let Some(Change { key, .. }) = changes.next()? {
            keys = match keys {
                Self::All => Self::One(key.to_vec()),
                Self::One(mut prefix) | Self::Prefix(mut prefix) => {
                    let shared = prefix.iter().zip(key.iter()).take_while(|(a, b)| a == b);
                    prefix.truncate(shared.count());
                    Self::Prefix(prefix)
                }
            };
        }
        Ok(keys)
    }
}

/// Where the old values are.
pub enum Source<P> {
    /// The cluster's own history, at this revision.
    Revision(i64),
    /// The cluster's own history, just before this revision.
    Before(i64),
    /// The cluster's own history, at this time.
    Time(Timestamp),
    /// The current state of another cluster.
    Copy(Etcd<P>),
}

/// The last revision that was surely written by `time`, and a warning if others may have been too.
async fn revision_at(
    gateway: &mut Gateway<impl Primary>,
    time: Timestamp,
) -> Result<(i64, Option<String>)> {
    if time > Timestamp::now() + CLOCK_SKEW_MAX {
        return Err(Error::Refused(format!("{time} is in the future")));
    }
    let path = format!("{REVISION}?{}", time.as_millisecond().max(0));
    match gateway.send(&path, Bytes::new()).await {
        Ok(Message::Result(Dated::Found { revision, doubt_ms })) => {
            let doubt = Duration::from_millis(doubt_ms);
            let warning = format!(
                "{time} is known only roughly, so the earlier state was chosen: writes of the \
                 {doubt:?} before it may be reverted too"
            );
            Ok((revision, (doubt_ms > 0).then_some(warning)))
        }
        Ok(Message::Result(Dated::Ambiguous {
            candidates: [first, last],
        })) => Err(Error::Refused(format!(
            "{time} is ambiguous, because a primary's clock went back; choose a --revision from \
             {first} to {last}"
        ))),
        Ok(_) => Err(Error::Gone(format!(
            "the primary's history does not reach back to {time}"
        ))),
        Err(error) => Err(error),
    }
}

/// What to compare.
pub struct Request<'a, P> {
    /// The keys to rewind.
    pub keys: Keys,
    /// Where the old values are.
    pub source: Source<P>,
    /// Whether to restore only the keys that do not exist now.
    pub missing_only: bool,
    /// The new file for the difference. Without one, the plan cannot be applied.
    pub file: Option<&'a Path>,
}

/// Which side of a saved difference is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The values of the target.
    Resume,
    /// The values that the rewind replaced.
    Undo,
}

/// Where the file of a plan comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This run has just saved it, so the revisions in it are probably still current.
    New,
    /// An earlier run saved it.
    Reopened(Direction),
}

/// A difference that is ready to be previewed or applied.
pub struct Plan {
    report: Report,
    journal: Option<Journal>,
    origin: Origin,
    /// The error with which [`Etcd::apply`] refuses the plan.
    obstacle: Option<Error>,
}

impl Plan {
    /// The file with the difference, if [`Etcd::apply`] would write anything.
    pub fn file(&self) -> Option<&Path> {
        if self.obstacle.is_some() || self.report.changed() == 0 {
            return None;
        }
        self.journal.as_ref().map(Journal::path)
    }

    /// Reports what [`Etcd::apply`] would do.
    pub fn preview(mut self) -> Report {
        if let Some(obstacle) = self.obstacle {
            let warning = format!("--apply would refuse: {obstacle}");
            self.report.warnings.push(warning);
        }
        self.report
    }
}

/// A client of one cluster.
pub struct Etcd<P> {
    gateway: Gateway<P>,
    display: Display,
    /// Whether to skip the keys that other clients have changed, instead of stopping at the first.
    pub skips_conflicts: bool,
    /// The ID that ties a file to its cluster. The default is etcd's cluster ID, which a forced
    /// promotion changes.
    pub identity: Option<String>,
}

impl<P: Primary> Etcd<P> {
    /// Creates a client, which connects when it makes its first call.
    pub fn new(primary: P, login: Option<Login>, display: Display) -> Self {
        Self {
            gateway: Gateway::new(primary, login, display.quiet),
            display,
            skips_conflicts: false,
            identity: None,
        }
    }

    /// Finds the difference, and saves it if there is one. Writes nothing to the cluster.
    pub async fn compare(&mut self, request: Request<'_, P>) -> Result<Plan> {
        let keys = &request.keys;
        if matches!(keys, Keys::One(key) | Keys::Prefix(key) if key.is_empty()) {
            let why = "the key or prefix is empty; --all selects every key";
            return Err(Error::Refused(why.to_owned()));
        }
        let now = listing::header(&mut self.gateway, keys).await?;
        let last = now.revision;
        let (mut copy, target, warning) = match request.source {
            Source::Copy(Self { mut gateway, .. }) => {
                let header = listing::header(&mut gateway, keys).await?;
                (Some(gateway), header.revision, None)
            }
            Source::Time(time) => {
                let (revision, warning) = revision_at(&mut self.gateway, time).await?;
                (None, revision.min(last), warning)
            }
            Source::Revision(revision) if (1..=last).contains(&revision) => (None, revision, None),
            Source::Before(revision) if (2..=last).contains(&revision) => {
                (None, revision - 1, None)
            }
            Source::Revision(revision) | Source::Before(revision) => {
                let why = format!("revision {revision} does not exist: the last is {last}");
                return Err(Error::Future(why));
            }
        };
        let identity = self.identity.as_ref().unwrap_or(&now.cluster_id);
        let create = |path| Writer::create(path, identity);
        let mut writer = request.file.map(create).transpose()?;
        let mut report = Report {
            target: Some(target.to_string()),
            before: now.revision.to_string(),
            warnings: Vec::from_iter(warning),
            ..Report::default()
        };
        let mut wanted = Listing::new(keys, target);
        let mut current = Listing::new(keys, now.revision);
        let source = copy.as_mut().unwrap_or(&mut self.gateway);
        if wanted.peek(source).await?.is_none() {
            return Err(empty_source(keys, target, copy.is_some()));
        }
        let mut progress = Progress::start("comparing", 0, self.display.quiet);
        let mut cost = 0;
        loop {
            let source = copy.as_mut().unwrap_or(&mut self.gateway);
            let wanted_key = wanted.peek(source).await?;
            let current_key = current.peek(&mut self.gateway).await?;
            let order = match (wanted_key, current_key) {
                (None, None) => break,
                (Some(wanted), Some(current)) => wanted.cmp(current),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            // The smaller key comes next, from both listings if both have it.
            let before = current.take_if(order.is_ge());
            let after = wanted.take_if(order.is_le());
            progress.set_of(
                wanted.bytes + current.bytes,
                wanted.estimate() + current.estimate(),
            );
            if request.missing_only && before.is_some() {
                continue;
            }
            let Some((action, change)) = difference(before, after) else {
                continue;
            };
            report.add(action, &change.key, change.sizes(), self.display.rows);
            if action != Action::Leased {
                cost += change.quota_cost();
                if let Some(writer) = &mut writer {
                    writer.add(change)?;
                }
            }
        }
        let obstacle = self.lack_of_space(cost).await?;
        let writer = writer.filter(|_| obstacle.is_none() && report.changed() > 0);
        Ok(Plan {
            journal: writer.map(Writer::finish).transpose()?,
            report,
            origin: Origin::New,
            obstacle,
        })
    }

    /// Returns the reason to refuse writes that take `cost` bytes of the quota, if they do not fit.
    /// Space that a compaction might free does not count.
    async fn lack_of_space(&mut self, cost: u64) -> Result<Option<Error>> {
        if cost == 0 {
            return Ok(None);
        }
        let status: Status = self.gateway.call("maintenance/status", &json!({})).await?;
        let size = status.db_size.unsigned_abs();
        let quota = status.db_size_quota.unsigned_abs();
        let mut alarms = status.errors.iter();
        let why = if quota > 0 && size + cost >= quota {
            let free = quota.saturating_sub(size);
            format!("not enough space: the rewind needs {cost} bytes, and the quota leaves {free}")
        } else if alarms.any(|alarm| alarm.contains(NO_SPACE_ALARM)) {
            "not enough space: the alarm NOSPACE is raised".to_owned()
        } else {
            return Ok(None);
        };
        Ok(Some(Error::NoSpace(why)))
    }
}

/// The change that turns a key's current version into the wanted one, unless they are the same.
fn difference(current: Option<KeyValue>, wanted: Option<KeyValue>) -> Option<(Action, Change)> {
    if let (Some(current), Some(wanted)) = (&current, &wanted)
        && current.value == wanted.value
        && current.lease == wanted.lease
    {
        return None;
    }
    let mut versions = current.iter().chain(&wanted);
    let is_leased = versions.any(|version| version.lease != 0);
    let change = Change {
        key: current.as_ref().or(wanted.as_ref())?.key.clone(),
        mod_revision: current.as_ref().map_or(0, |current| current.mod_revision),
        before: current.map(|current| current.value),
        after: wanted.map(|wanted| wanted.value),
    };
    // A leased key is left alone. Restored without its lease, a dead client's lock would never expire.
    let action = if is_leased {
        Action::Leased
    } else {
        Action::of(change.sizes())
    };
    Some((action, change))
}

/// The error for a source that has none of the keys. Such a source is probably a mistyped target or
/// the wrong copy, and a rewind to it would delete every key.
fn empty_source(keys: &Keys, revision: i64, is_copy: bool) -> Error {
    let which = match keys {
        Keys::One(key) => format!("no key \"{}\"", escape(key)),
        Keys::Prefix(prefix) => format!("no key with the prefix \"{}\"", escape(prefix)),
        Keys::All => "no keys".to_owned(),
    };
    let source = if is_copy {
        "the copy".to_owned()
    } else {
        format!("revision {revision}")
    };
    Error::Refused(format!(
        "{source} has {which}, so the rewind could only delete"
    ))
}
