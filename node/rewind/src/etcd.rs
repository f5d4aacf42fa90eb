//! Rewinds a range of etcd keys.
//!
//! Two listings at fixed revisions are merged into a difference. Both of its sides are saved in a
//! file before the first write, because the rewind's own writes can trigger the compaction of
//! either. The file never changes: each key's current value shows how far a run has come, so the
//! same pass applies, resumes and undoes it.

mod apply;
mod gateway;
mod journal;
mod listing;

use std::cmp::Ordering;
use std::path::Path;

use serde_json::json;
use standby_diagnosis::client::Login;
use standby_diagnosis::text::escape;
use standby_zeo_transfer::Progress;

use self::gateway::{Gateway, KeyValue, Status};
use self::journal::{Change, Journal, Writer};
use self::listing::Listing;
use crate::limits::QUOTA_KEY_OVERHEAD_BYTES;
use crate::report::Action;
use crate::{Display, Error, Primary, Report, Result};

/// The keys to rewind.
#[derive(Clone, Debug)]
pub enum Keys {
    /// One key.
    One(Vec<u8>),
    /// Those that start with these bytes.
    Prefix(Vec<u8>),
    /// All of them.
    All,
}

/// Where the old values are.
pub enum Source<P> {
    /// In the cluster's history.
    Revision(i64),
    /// In another cluster, as it is now.
    Copy(Etcd<P>),
}

impl<P: Primary> Source<P> {
    /// The copy, if there is one, and the revision to read.
    async fn resolve(self, keys: &Keys, last: i64) -> Result<(Option<Gateway<P>>, i64)> {
        match self {
            Self::Copy(Etcd { mut gateway, .. }) => {
                let header = listing::header(&mut gateway, keys).await?;
                Ok((Some(gateway), header.revision))
            }
            Self::Revision(revision) if (1..=last).contains(&revision) => Ok((None, revision)),
            Self::Revision(revision) => Err(Error::Future(format!(
                "revision {revision} does not exist: the last is {last}"
            ))),
        }
    }
}

/// What to compare.
pub struct Request<'a, P> {
    /// The keys.
    pub keys: Keys,
    /// Their old values.
    pub source: Source<P>,
    /// Only bring back keys that do not exist now.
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

/// A difference that has been checked.
pub struct Plan {
    report: Report,
    journal: Option<Journal>,
    /// `None` for a new file, whose revisions are probably still current.
    direction: Option<Direction>,
    /// Why it cannot be applied.
    obstacle: Option<Error>,
}

impl Plan {
    /// The file, if [`Etcd::apply`] would write anything.
    pub fn file(&self) -> Option<&Path> {
        let is_due = self.obstacle.is_none() && self.report.changed() > 0;
        self.journal.as_ref().filter(|_| is_due).map(Journal::path)
    }

    /// What [`Etcd::apply`] would do.
    pub fn preview(mut self) -> Report {
        let obstacle = self
            .obstacle
            .map(|it| format!("--apply would refuse: {it}"));
        self.report.warnings.extend(obstacle);
        self.report
    }
}

/// A client of one cluster.
pub struct Etcd<P> {
    gateway: Gateway<P>,
    display: Display,
    /// Leave the keys that other clients have changed, instead of stopping at the first.
    pub skips_conflicts: bool,
    /// Ties a file to its cluster. The default is etcd's cluster ID, which a forced promotion changes.
    pub identity: Option<String>,
}

impl<P: Primary> Etcd<P> {
    /// Connects with the first call.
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
        let (mut copy, target) = request.source.resolve(keys, now.revision).await?;
        let identity = self.identity.as_ref().unwrap_or(&now.cluster_id);
        let create = |path| Writer::create(path, identity);
        let mut writer = request.file.map(create).transpose()?;
        let mut report = Report {
            target: Some(target.to_string()),
            before: now.revision.to_string(),
            ..Report::default()
        };
        let mut wanted = Listing::new(keys, target);
        let mut current = Listing::new(keys, now.revision);
        if wanted
            .peek(copy.as_mut().unwrap_or(&mut self.gateway))
            .await?
            .is_none()
        {
            return Err(empty_source(keys, target, copy.is_some()));
        }
        let mut progress = Progress::start("comparing", 0, self.display.quiet);
        let mut cost = 0;
        loop {
            let source = copy.as_mut().unwrap_or(&mut self.gateway);
            let order = match (
                wanted.peek(source).await?,
                current.peek(&mut self.gateway).await?,
            ) {
                (None, None) => break,
                (Some(wanted), Some(current)) => wanted.cmp(current),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let pair = [
                current.take_if(order.is_ge()),
                wanted.take_if(order.is_le()),
            ];
            progress.set_of(
                wanted.bytes + current.bytes,
                wanted.estimate() + current.estimate(),
            );
            let Some((action, change)) = difference(pair, request.missing_only) else {
                continue;
            };
            report.add(action, &change.key, change.sizes(), self.display.rows);
            if action != Action::Leased {
                cost += quota_cost(&change);
                writer.as_mut().map(|it| it.add(change)).transpose()?;
            }
        }
        let obstacle = self.lack_of_space(cost).await?;
        let writer = writer.filter(|_| obstacle.is_none() && report.changed() > 0);
        Ok(Plan {
            journal: writer.map(Writer::finish).transpose()?,
            report,
            direction: None,
            obstacle,
        })
    }

    /// The refusal of puts that cost this much. It does not count on a compaction.
    async fn lack_of_space(&mut self, cost: u64) -> Result<Option<Error>> {
        if cost == 0 {
            return Ok(None);
        }
        let status: Status = self.gateway.call("maintenance/status", &json!({})).await?;
        let size = status.db_size.unsigned_abs();
        let quota = status.db_size_quota.unsigned_abs();
        let why = if quota > 0 && size + cost >= quota {
            let free = quota.saturating_sub(size);
            format!("not enough space: the rewind needs {cost} bytes, and the quota leaves {free}")
        } else if status.errors.iter().any(|error| error.contains("NOSPACE")) {
            "not enough space: the alarm NOSPACE is raised".to_owned()
        } else {
            return Ok(None);
        };
        Ok(Some(Error::NoSpace(why)))
    }
}

/// What turns a key's current version into the wanted one.
fn difference(pair: [Option<KeyValue>; 2], missing_only: bool) -> Option<(Action, Change)> {
    let [current, wanted] = pair;
    let is_leased = current.iter().chain(&wanted).any(|it| it.lease != 0);
    let is_same = (current.as_ref().zip(wanted.as_ref()))
        .is_some_and(|(a, b)| a.value == b.value && a.lease == b.lease);
    if is_same || (missing_only && current.is_some()) {
        return None;
    }
    let change = Change {
        key: current.as_ref().or(wanted.as_ref())?.key.clone(),
        mod_revision: current.as_ref().map_or(0, |it| it.mod_revision),
        before: current.map(|it| it.value),
        after: wanted.map(|it| it.value),
    };
    // Without its lease, a dead client's lock would return for good.
    let action = if is_leased {
        Action::Leased
    } else {
        Action::of(change.sizes())
    };
    Some((action, change))
}

fn quota_cost(change: &Change) -> u64 {
    let [_, after] = change.sizes();
    after.map_or(0, |size| {
        QUOTA_KEY_OVERHEAD_BYTES + change.key.len() as u64 + size
    })
}

/// A mistyped target or the wrong copy must not delete everything.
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
