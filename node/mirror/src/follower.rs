//! Copies revisions and compactions from the source to the cluster, and compares the two.

use std::time::Instant;

use standby_archive::{Error, Result};
use standby_control::mirror::{SOURCE_CHANGED, SOURCE_UNREACHABLE, TARGET_UNREACHABLE};
use standby_control::v1::MirrorPhase;
use standby_etcd::pb::mirrorpb::mirror::Step;
use standby_etcd::pb::mirrorpb::{self, Call, Mirroring, Reply, Revision, Stage, Transition};
use tokio::time::{timeout, timeout_at};

use crate::limits::{EVENT_TIMEOUT, POLL_INTERVAL};
use crate::revisions::{Revisions, backlog_warning, compacted};
use crate::source::Source;
use crate::status::Mirror;
use crate::target::Target;

/// The connections to both sides. Every method is cancel safe.
pub(crate) struct Follower<'a> {
    mirror: &'a Mirror,
    pub target: Target,
    source: Option<Revisions>,
    /// Set once the source was seen behind the copy. Its further revisions belong to another
    /// history, so they must not be copied even after it has passed the copy's revision.
    divergence: Option<Error>,
    /// The primary's last reply.
    pub state: Reply,
}

/// The next step is chosen again, from the cluster's new state.
fn overtaken() -> Error {
    Error::new(
        TARGET_UNREACHABLE,
        "another mirror has changed the cluster meanwhile",
    )
}

impl<'a> Follower<'a> {
    pub fn new(mirror: &'a Mirror, target: Target) -> Self {
        Self {
            mirror,
            target,
            source: None,
            divergence: None,
            state: Reply::default(),
        }
    }

    pub fn disconnect(&mut self) {
        self.source = None;
    }

    /// The member that is in use, if any.
    pub fn member(&self) -> Option<Source> {
        self.source
            .as_ref()
            .map(|revisions| revisions.source().clone())
    }

    pub fn adopt(&mut self, source: Source) {
        self.mirror
            .update(|report| report.source_version.clone_from(&source.version));
        self.source = Some(Revisions::new(source));
    }

    async fn connected(&mut self) -> Result<&mut Revisions> {
        if self.source.is_none() {
            let record = self.state.mirroring.as_ref().ok_or_else(overtaken)?;
            let source =
                Source::connect(&self.mirror.options, Some(record.source_cluster_id)).await?;
            self.adopt(source);
        }
        Ok(self.source.as_mut().expect("it was just set"))
    }

    pub async fn source(&mut self) -> Result<Source> {
        Ok(self.connected().await?.source().clone())
    }

    /// Logs `steps`, hashes unless `hash_revision` is 0, and updates the state.
    pub async fn call(&mut self, steps: Vec<Step>, hash_revision: i64) -> Result<()> {
        let commands = steps
            .into_iter()
            .map(|step| mirrorpb::Mirror { step: Some(step) })
            .collect();
        self.state = self
            .target
            .call(&Call {
                commands,
                hash_revision,
            })
            .await?;
        let phase = match self.state.mirroring.as_ref().map(Mirroring::stage) {
            Some(Stage::Following) => MirrorPhase::Following,
            Some(Stage::Freezing) => MirrorPhase::Freezing,
            Some(Stage::Frozen) => MirrorPhase::Frozen,
            Some(Stage::Thawing) => MirrorPhase::Thawing,
            Some(Stage::Finished) | None => MirrorPhase::Finished,
        };
        self.mirror.update(|report| {
            report.set_phase(phase);
            // After the cutover, the cluster's revisions are its own, and say nothing about the
            // source.
            if phase != MirrorPhase::Finished {
                report.target_revision = self.state.revision;
                report.source_revision = report.source_revision.max(self.state.revision);
            }
        });
        Ok(())
    }

    /// Logs a transition, which has no effect if the cluster has left `record` (M1).
    pub async fn advance(
        &mut self,
        record: &Mirroring,
        stage: Stage,
        mut next: Transition,
    ) -> Result<()> {
        next.sequence = record.next_sequence();
        next.set_stage(stage);
        self.call(vec![Step::Transition(next)], 0).await
    }

    async fn next_revisions(&mut self) -> Result<Vec<Revision>> {
        let applied = self.state.revision;
        self.connected().await?.after(applied).await
    }

    async fn apply(&mut self, revisions: Vec<Revision>) -> Result<()> {
        let before = self.state.revision;
        self.call(revisions.into_iter().map(Step::Revision).collect(), 0)
            .await?;
        (self.state.revision > before).ok_or_else(overtaken)
    }

    async fn read_revision(&mut self) -> Result<i64> {
        let revision = self.source().await?.revision().await?;
        let copied = self.state.revision;
        if revision < copied {
            let message = format!(
                "the source was at revision {revision}, but the cluster at {copied}: the source was \
                 restored, or the cluster had a forced promotion. Keep the cluster, which may have \
                 the only copy of the latest writes; `kubectl standby cutover --accept-data-loss` \
                 opens it"
            );
            self.divergence = Some(Error::new(SOURCE_CHANGED, message));
        }
        if let Some(divergence) = &self.divergence {
            return Err(divergence.clone());
        }
        self.mirror
            .update(|report| report.source_revision = revision);
        Ok(revision)
    }

    /// Copies everything that the source has now, and returns that revision.
    pub async fn catch_up(&mut self) -> Result<i64> {
        let started = Instant::now();
        let revision = self.read_revision().await?;
        let source = self.source().await?;
        if let Some(warning) = backlog_warning(revision - self.state.revision) {
            tracing::warn!("{warning}");
        }
        let compaction = source.compacted_after(self.state.compacted).await?;
        self.copy_until(revision, compaction).await?;
        *self.mirror.current_at.lock() = started;
        Ok(revision)
    }

    async fn copy_until(&mut self, revision: i64, compaction: Option<i64>) -> Result<()> {
        // First, because the cluster may need the space.
        self.compact(compaction).await?;
        while self.state.revision < revision {
            let revisions = match timeout(EVENT_TIMEOUT, self.next_revisions()).await {
                Ok(revisions) => revisions?,
                Err(_) if compaction > Some(self.state.revision) => {
                    return Err(compacted(self.state.revision + 1));
                }
                Err(_) => {
                    return Err(Error::new(
                        SOURCE_UNREACHABLE,
                        "the source's watch has stalled",
                    ));
                }
            };
            self.apply(revisions).await?;
        }
        self.compact(compaction).await
    }

    async fn compact(&mut self, revision: Option<i64>) -> Result<()> {
        match revision
            .filter(|revision| (self.state.compacted + 1..=self.state.revision).contains(revision))
        {
            Some(revision) => self.call(vec![Step::Compact(revision)], 0).await,
            None => Ok(()),
        }
    }

    /// Catches up, and then copies revisions as they arrive until the next poll is due.
    pub async fn follow(&mut self) -> Result<()> {
        self.catch_up().await?;
        let until = Instant::now() + POLL_INTERVAL;
        while Instant::now() < until
            && let Ok(revisions) = timeout_at(until.into(), self.next_revisions()).await
        {
            self.apply(revisions?).await?;
        }
        Ok(())
    }

    /// Compares the hashes while the source serves, and returns their revision.
    pub async fn compare(&mut self) -> Result<i64> {
        self.catch_up().await?;
        let source = self.source().await?;
        let hashed = source.hash(0).await?;
        // Without a later compaction, which would change the hash.
        self.copy_until(hashed.revision, Some(hashed.compacted))
            .await?;
        self.call(Vec::new(), hashed.revision).await?;
        if self.state.compacted != hashed.compacted {
            return Err(overtaken());
        }
        source.check_hash(hashed, self.state.hash)?;
        Ok(hashed.revision)
    }
}
