//! Passes over a rewind file in batches, to find what is left of it or to write that.
//!
//! Each put or deletion is guarded by the revision at which the key had the value to be replaced.
//! So a batch whose outcome is unknown can be repeated, and no other client's value is lost.

use std::path::Path;

use serde_json::{Value, json};
use standby_diagnosis::text::escape;
use standby_zeo_transfer::Progress;

use super::gateway::{Header, KeyValue, Reply};
use super::journal::{Change, Journal, Reader};
use super::{Direction, Etcd, Keys, Plan, listing, quota_cost};
use crate::limits::{BATCH_BYTES, BATCH_KEYS_MAX, WRITE_ATTEMPTS};
use crate::report::{Action, Counts};
use crate::{Error, Primary, Report, Result};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The key has the value to be replaced, since this revision.
    Due(i64),
    Done,
    Conflict,
}

impl State {
    fn of(change: &Change, current: Option<&KeyValue>) -> Self {
        let value = current.map(|it| &it.value);
        if current.is_some_and(|it| it.lease != 0) {
            Self::Conflict
        } else if value == change.after.as_ref() {
            Self::Done
        } else if value == change.before.as_ref() {
            Self::Due(current.map_or(0, |it| it.mod_revision))
        } else {
            Self::Conflict
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Inspect,
    Write,
}

impl<P: Primary> Etcd<P> {
    /// Finds what is left to do for an earlier rewind, or for its undo. Writes nothing.
    pub async fn reopen(&mut self, path: &Path, direction: Direction) -> Result<Plan> {
        let journal = Journal::open(path)?;
        let now = self.header(&journal).await?;
        let saved = journal.read()?.cluster_id;
        let identity = self.identity.as_ref().unwrap_or(&now.cluster_id);
        if *identity != saved {
            return Err(Error::Refused(format!(
                "{} belongs to another cluster, whose ID is {}, not {identity}",
                path.display(),
                escape(saved.as_bytes()),
            )));
        }
        let mut report = Report::default();
        let direction = Some(direction);
        report.before = now.revision.to_string();
        let cost = self
            .pass(&journal, direction, Pass::Inspect, &mut report)
            .await?;
        let obstacle = match report.counts.conflict {
            count @ 1.. if !self.skips_conflicts => Some(Error::Conflict(format!(
                "other clients have changed {count} of the keys since the file was saved"
            ))),
            _ => self.lack_of_space(cost).await?,
        };
        Ok(Plan {
            report,
            journal: Some(journal),
            direction,
            obstacle,
        })
    }

    /// Reads a key of `journal`, because the user may have no permission for others.
    async fn header(&mut self, journal: &Journal) -> Result<Header> {
        let first = journal.read()?.next()?.map(|it| Keys::One(it.key.0));
        listing::header(&mut self.gateway, &first.unwrap_or(Keys::All)).await
    }

    /// Writes a plan. After an error, its file resumes or undoes what was written.
    ///
    /// # Panics
    /// If the plan has changes, but its request named no file.
    pub async fn apply(&mut self, plan: Plan) -> Result<Report> {
        let mut report = plan.report;
        let direction = plan.direction;
        plan.obstacle.map_or(Ok(()), Err)?;
        if report.changed() == 0 {
            return Ok(report);
        }
        let journal = plan.journal.expect("the difference was saved");
        // They are counted again as they are written.
        report.counts = Counts {
            leased: report.counts.leased,
            ..Counts::default()
        };
        (report.bytes, report.changes) = (0, Vec::new());
        report.skipped.retain(|row| row.action == Action::Leased);
        let history = self.header(&journal).await?.cluster_id;
        let reconnects = self.gateway.reconnects;
        self.pass(&journal, direction, Pass::Write, &mut report)
            .await?;
        if self.gateway.reconnects > reconnects
            && self.header(&journal).await?.cluster_id != history
        {
            let why = "a forced promotion may have lost some of the writes";
            return Err(Error::Failed(why.to_owned()));
        }
        Ok(report)
    }

    /// Adds to `report` what is due or was written, and returns its cost in quota.
    async fn pass(
        &mut self,
        journal: &Journal,
        direction: Option<Direction>,
        pass: Pass,
        report: &mut Report,
    ) -> Result<u64> {
        let mut reader = journal.read()?;
        let activity = if pass == Pass::Write {
            "writing"
        } else {
            "comparing"
        };
        let mut progress = Progress::start(activity, reader.size, self.display.quiet);
        let mut queue = Vec::new();
        let mut limit = BATCH_KEYS_MAX;
        let mut cost = 0;
        loop {
            fill(&mut queue, &mut reader, direction)?;
            let batch = &queue[..queue.len().min(limit)];
            let states = match pass {
                _ if batch.is_empty() => return Ok(cost),
                Pass::Inspect => self.read(batch).await,
                Pass::Write => self.write(batch, direction.is_none(), report).await,
            };
            let states = match (states, batch) {
                (Err(Error::TooLarge(why)), [only]) => {
                    let key = escape(&only.key);
                    return Err(Error::TooLarge(format!("key \"{key}\": {why}")));
                }
                // A node may have lower limits than etcd's defaults.
                (Err(Error::TooLarge(_)), _) => {
                    limit = batch.len() / 2;
                    continue;
                }
                (states, _) => states?,
            };
            for (change, state) in queue.drain(..states.len()).zip(states) {
                let action = match state {
                    State::Done => continue,
                    State::Conflict => Action::Conflict,
                    State::Due(_) => {
                        cost += quota_cost(&change);
                        Action::of(change.sizes())
                    }
                };
                report.add(action, &change.key, change.sizes(), self.display.rows);
            }
            limit = BATCH_KEYS_MAX.min(limit + 1);
            progress.set(reader.offset);
        }
    }

    async fn read(&mut self, batch: &[Change]) -> Result<Vec<State>> {
        let read = |change: &Change| json!({"request_range": {"key": change.key}});
        let request = json!({"success": batch.iter().map(read).collect::<Value>()});
        let reply: Reply = self.gateway.call("kv/txn", &request).await?;
        if reply.responses.len() != batch.len() {
            return Err(Error::Failed("the node did not read every key".to_owned()));
        }
        let found = reply
            .responses
            .iter()
            .map(|it| it.response_range.kvs.first());
        let states = batch.iter().zip(found).map(|(a, b)| State::of(a, b));
        Ok(states.collect())
    }

    /// Writes what is due. In the result, a key is due if this call has written it.
    async fn write(
        &mut self,
        batch: &[Change],
        is_new: bool,
        report: &mut Report,
    ) -> Result<Vec<State>> {
        let mut outcomes = if is_new {
            batch.iter().map(|it| State::Due(it.mod_revision)).collect()
        } else {
            self.read(batch).await?
        };
        let mut states = outcomes.clone();
        for _ in 0..WRITE_ATTEMPTS {
            let mut guards = Vec::new();
            let mut writes = Vec::new();
            for ((change, state), outcome) in batch.iter().zip(states).zip(&mut outcomes) {
                let key = &change.key;
                match state {
                    // It was found done, or an attempt whose response was lost has written it.
                    State::Done => continue,
                    State::Conflict if self.skips_conflicts => {}
                    State::Conflict => {
                        let why = format!("another client has changed \"{}\"", escape(key));
                        return Err(Error::Conflict(why));
                    }
                    State::Due(revision) => {
                        guards.push(json!({"key": key, "target": "MOD", "result": "EQUAL",
                            "mod_revision": revision.to_string()}));
                        writes.push(match &change.after {
                            Some(value) => json!({"request_put": {"key": key, "value": value}}),
                            None => json!({"request_delete_range": {"key": key}}),
                        });
                    }
                }
                *outcome = state;
            }
            if writes.is_empty() {
                return Ok(outcomes);
            }
            let request = Value::from_iter([("compare", guards), ("success", writes)]);
            let reply: Reply = self.gateway.call("kv/txn", &request).await?;
            report.after = Some(reply.header.revision.to_string());
            if reply.succeeded {
                return Ok(outcomes);
            }
            states = self.read(batch).await?;
        }
        let first = escape(&batch[0].key);
        Err(Error::Failed(format!(
            "other clients keep rewriting the keys from \"{first}\" on"
        )))
    }
}

/// Reads changes until `queue` holds a batch. For an undo, their sides are swapped.
fn fill(
    queue: &mut Vec<Change>,
    reader: &mut Reader<'_>,
    direction: Option<Direction>,
) -> Result<()> {
    let size = |it: &Change| {
        it.key.len()
            + it.before
                .iter()
                .chain(&it.after)
                .map(|it| it.len())
                .sum::<usize>()
    };
    let mut bytes: usize = queue.iter().map(size).sum();
    while queue.len() < BATCH_KEYS_MAX
        && bytes < BATCH_BYTES
        && let Some(mut change) = reader.next()?
    {
        if direction == Some(Direction::Undo) {
            std::mem::swap(&mut change.before, &mut change.after);
        }
        bytes += size(&change);
        queue.push(change);
    }
    Ok(())
}
