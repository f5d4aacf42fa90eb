//! Reads a rewind file in batches, either to find the changes that are still due or to write them.
//!
//! Each put or deletion is guarded by the revision at which the key had the value to be replaced.
//! So a batch whose outcome is unknown can be repeated, and no other client's value is lost.

use std::path::Path;

use serde_json::{Value, json};
use standby_diagnosis::text::escape;
use standby_zeo_transfer::Progress;

use super::gateway::{Header, KeyValue, Reply};
use super::journal::{Change, Journal, Reader};
use super::{Direction, Etcd, Keys, Origin, Plan, listing};
use crate::limits::{BATCH_BYTES, BATCH_KEYS_MAX, WRITE_ATTEMPTS};
use crate::report::{Action, Counts};
use crate::{Error, Primary, Report, Result};

/// How a key's current value relates to its change in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The key still has the value to be replaced, which was written at this revision.
    Due(i64),
    /// The key already has the wanted value.
    Done,
    /// Another client has given the key a third value, or a lease.
    Conflict,
}

impl State {
    fn of(change: &Change, current: Option<&KeyValue>) -> Self {
        let value = current.map(|current| &current.value);
        if current.is_some_and(|current| current.lease != 0) {
            Self::Conflict
        } else if value == change.after.as_ref() {
            Self::Done
        } else if value == change.before.as_ref() {
            Self::Due(current.map_or(0, |current| current.mod_revision))
        } else {
            Self::Conflict
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Only find out which changes are due.
    Inspect,
    /// Write the changes that are due.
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
        let mut report = Report {
            before: now.revision.to_string(),
            ..Report::default()
        };
        let origin = Origin::Reopened(direction);
        let cost = self
            .pass(&journal, origin, Pass::Inspect, &mut report)
            .await?;
        let conflicts = report.counts.conflict;
        let obstacle = if conflicts > 0 && !self.skips_conflicts {
            Some(Error::Conflict(format!(
                "other clients have changed {conflicts} of the keys since the file was saved"
            )))
        } else {
            self.lack_of_space(cost).await?
        };
        Ok(Plan {
            report,
            journal: Some(journal),
            origin,
            obstacle,
        })
    }

    /// Reads the cluster's ID and revision. It requests the first key of `journal`, because the user
    /// may have no permission for other keys.
    async fn header(&mut self, journal: &Journal) -> Result<Header> {
        let keys = match journal.read()?.next()? {
            Some(first) => Keys::One(first.key.to_vec()),
            None => Keys::All,
        };
        listing::header(&mut self.gateway, &keys).await
    }

    /// Writes a plan. After an error, the plan's file can be used to resume or to undo the rewind.
    ///
    /// # Panics
    /// If the plan has changes, but its request named no file.
    pub async fn apply(&mut self, plan: Plan) -> Result<Report> {
        let mut report = plan.report;
        let origin = plan.origin;
        if let Some(obstacle) = plan.obstacle {
            return Err(obstacle);
        }
        if report.changed() == 0 {
            return Ok(report);
        }
        let journal = plan.journal.expect("the difference was saved");
        // The pass counts the keys again as it writes them. Leased keys are not in the file.
        report.counts = Counts {
            leased: report.counts.leased,
            ..Counts::default()
        };
        report.bytes = 0;
        report.changes.clear();
        report.skipped.retain(|row| row.action == Action::Leased);
        let cluster_id = self.header(&journal).await?.cluster_id;
        let reconnects = self.gateway.reconnects;
        self.pass(&journal, origin, Pass::Write, &mut report)
            .await?;
        // Only a forced promotion changes etcd's cluster ID, and it also breaks the connection.
        if self.gateway.reconnects > reconnects
            && self.header(&journal).await?.cluster_id != cluster_id
        {
            let why = "a forced promotion may have lost some of the writes";
            return Err(Error::Failed(why.to_owned()));
        }
        Ok(report)
    }

    /// Goes through the file once. Adds the changes that are due, or that it wrote, to `report`, and
    /// returns how many bytes of the quota they take.
    async fn pass(
        &mut self,
        journal: &Journal,
        origin: Origin,
        pass: Pass,
        report: &mut Report,
    ) -> Result<u64> {
        let mut reader = journal.read()?;
        let activity = match pass {
            Pass::Inspect => "comparing",
            Pass::Write => "writing",
        };
        let mut progress = Progress::start(activity, reader.size, self.display.quiet);
        let mut queue = Vec::new();
        let mut limit = BATCH_KEYS_MAX;
        let mut cost = 0;
        loop {
            fill(&mut queue, &mut reader, origin)?;
            let batch = &queue[..queue.len().min(limit)];
            if batch.is_empty() {
                return Ok(cost);
            }
            let states = match pass {
                Pass::Inspect => self.read(batch).await,
                Pass::Write => self.write(batch, origin, report).await,
            };
            let states = match (states, batch) {
                (Err(Error::TooLarge(why)), [only]) => {
                    let key = escape(&only.key);
                    return Err(Error::TooLarge(format!("key \"{key}\": {why}")));
                }
                // The node may have lower limits than etcd's defaults, so a smaller batch is tried.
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
                        cost += change.quota_cost();
                        Action::of(change.sizes())
                    }
                };
                report.add(action, &change.key, change.sizes(), self.display.rows);
            }
            limit = BATCH_KEYS_MAX.min(limit + 1);
            progress.set(reader.offset);
        }
    }

    /// Reads the keys of `batch` in one transaction, and returns the state of each.
    async fn read(&mut self, batch: &[Change]) -> Result<Vec<State>> {
        let read = |change: &Change| json!({"request_range": {"key": change.key}});
        let request = json!({"success": batch.iter().map(read).collect::<Value>()});
        let reply: Reply = self.gateway.call("kv/txn", &request).await?;
        if reply.responses.len() != batch.len() {
            return Err(Error::Failed("the node did not read every key".to_owned()));
        }
        let states = batch
            .iter()
            .zip(&reply.responses)
            .map(|(change, response)| State::of(change, response.response_range.kvs.first()));
        Ok(states.collect())
    }

    /// Writes the changes of `batch` that are due, in one transaction. Returns the state that each
    /// key had before the write, so the keys that this call wrote are [`State::Due`].
    async fn write(
        &mut self,
        batch: &[Change],
        origin: Origin,
        report: &mut Report,
    ) -> Result<Vec<State>> {
        let mut outcomes: Vec<State> = match origin {
            // The guards catch any key that has changed, so the batch need not be read first.
            Origin::New => batch
                .iter()
                .map(|change| State::Due(change.mod_revision))
                .collect(),
            Origin::Reopened(_) => self.read(batch).await?,
        };
        let mut states = outcomes.clone();
        for _ in 0..WRITE_ATTEMPTS {
            let mut guards = Vec::new();
            let mut writes = Vec::new();
            for ((change, state), outcome) in batch.iter().zip(states).zip(&mut outcomes) {
                let key = &change.key;
                match state {
                    // The outcome stays as it is, because this call may have written the key in an
                    // attempt whose response was lost.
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

/// Reads changes until `queue` holds a batch. For an undo, it swaps their old and new values.
fn fill(queue: &mut Vec<Change>, reader: &mut Reader<'_>, origin: Origin) -> Result<()> {
    let mut bytes: usize = queue.iter().map(Change::bytes).sum();
    while queue.len() < BATCH_KEYS_MAX
        && bytes < BATCH_BYTES
        && let Some(mut change) = reader.next()?
    {
        if origin == Origin::Reopened(Direction::Undo) {
            std::mem::swap(&mut change.before, &mut change.after);
        }
        bytes += change.bytes();
        queue.push(change);
    }
    Ok(())
}
