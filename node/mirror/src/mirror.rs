//! The mirror's loop, and the steps of a cutover. A step may be interrupted anywhere.

use std::convert::Infallible;
use std::time::Instant;

use standby_archive::{Error, Result};
use standby_control::mirror::{
    CUTOVER_ABORTED, HASH_MISMATCH, SOURCE_AUTH_CHANGED, SOURCE_RUNNING, SOURCE_UNREACHABLE,
    TARGET_UNREACHABLE,
};
use standby_control::v1::{MirrorAnswer, MirrorConfig, MirrorGoal};
use standby_etcd::pb::etcdserverpb::alarm_request::AlarmAction;
use standby_etcd::pb::mirrorpb::{self, Mirroring, Stage, Transition};
use tokio::time::{sleep, timeout, timeout_at};

use crate::follower::Follower;
use crate::frozen::{Poll, check_frozen, is_freeze_lost};
use crate::limits::{
    CALL_TIMEOUT, FORCED_JUMP_REVISIONS, FREEZING_MAX, LAST_CHECK_TIMEOUT, LAST_COPY_TIMEOUT,
    OUTAGE_MAX, OUTAGE_REPORT_DELAY, POLL_INTERVAL, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, ROUNDS_MAX,
    SHORT_ROUND,
};
use crate::plan::{
    MUST_BE_STOPPED, Step, describe_loss, is_abandoned, next_step, wants_cutover, why_stop_source,
};
use crate::source::Source;
use crate::status::{Mirror, elapsed_ms};
use crate::target::{Dial, Target};
use crate::warning::warning_suffix;

struct Driver<'a> {
    mirror: &'a Mirror,
    follower: Follower<'a>,
    config: MirrorConfig,
    request: Request,
    /// A difference that a check has found, reported until a check passes.
    finding: Option<Error>,
}

/// What this process knows about the configured request.
#[derive(Default)]
struct Request {
    failure: Option<Error>,
    failing_since: Option<Instant>,
    /// Whether this process has logged the beginning of the cutover, and so can measure its pause.
    has_begun: bool,
    freezing_since: Option<Instant>,
    /// When the last poll of the frozen source ended, unless it failed.
    polled_at: Option<Instant>,
    /// What the check of users and roles could not cover.
    auth_warning: Option<&'static str>,
    /// Whether the source loses its access control when it is frozen; see [`MUST_BE_STOPPED`].
    must_be_stopped: bool,
    /// What a forced cutover loses, once this process has begun it.
    loss: Option<String>,
}

impl Request {
    /// The warnings, as text to append to a message.
    fn warnings(&self) -> String {
        let stop = self.must_be_stopped.then_some(MUST_BE_STOPPED);
        warning_suffix(stop) + &warning_suffix(self.auth_warning)
    }
}

impl Mirror {
    /// Works towards the configured goal, and retries forever.
    pub async fn run(&self, cluster_id: &str, dial: Dial) -> Infallible {
        let mut configs = self.config.subscribe();
        let mut driver = Driver {
            mirror: self,
            follower: Follower::new(self, Target::new(cluster_id, dial)),
            config: MirrorConfig::default(),
            request: Request::default(),
            finding: None,
        };
        loop {
            let config = configs.borrow_and_update().clone();
            let Some(config) = config else {
                // The default goal would make a restarted mirror abort a cutover in progress.
                // The sender is part of `self`, so this cannot fail.
                let _ = configs.changed().await;
                continue;
            };
            tokio::select! {
                biased;
                _ = configs.changed() => {}
                never = Box::pin(driver.pursue(config)) => match never {},
            }
        }
    }
}

impl Driver<'_> {
    async fn pursue(&mut self, config: MirrorConfig) -> Infallible {
        self.follower.target.set_nodes(&config.targets);
        if config.request != self.config.request
            || wants_cutover(&config) != wants_cutover(&self.config)
        {
            self.request = Request::default();
            self.mirror.update(|report| report.answer = None);
        }
        self.config = config;
        loop {
            let Err(error) = Box::pin(self.step()).await else {
                self.request.failing_since = None;
                self.report_failure(self.finding.as_ref());
                continue;
            };
            let since = self.request.failing_since.get_or_insert_with(Instant::now);
            let lasted = since.elapsed();
            let is_outage = [SOURCE_UNREACHABLE, TARGET_UNREACHABLE].contains(&error.reason);
            tracing::debug!(%error, "a step failed");
            if error.reason != TARGET_UNREACHABLE {
                self.follower.disconnect();
            }
            if !is_outage || lasted >= OUTAGE_REPORT_DELAY {
                self.report_failure(Some(&error));
            }
            if !is_outage || lasted >= OUTAGE_MAX {
                self.fail_request(error);
            }
            sleep((lasted / 10).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX)).await;
        }
    }

    fn report_failure(&self, failure: Option<&Error>) {
        let (reason, message) = match failure {
            Some(error) => (error.reason.to_owned(), error.message.clone()),
            None => Default::default(),
        };
        self.mirror.update(|report| {
            report.failure_reason = reason;
            report.failure_message = message;
        });
    }

    fn fail_request(&mut self, error: Error) {
        if [HASH_MISMATCH, SOURCE_AUTH_CHANGED].contains(&error.reason) {
            self.finding = Some(error.clone());
        }
        let stage = self.follower.state.mirroring.as_ref().map(Mirroring::stage);
        let may_be_frozen = stage.is_none_or(|stage| stage == Stage::Frozen);
        match (self.config.goal(), &self.request.failure) {
            (MirrorGoal::Check, _) if !self.is_answered() => self.answer(Err(error)),
            _ if !wants_cutover(&self.config) => {}
            // Undoing the cutover has failed too, so the user must not wait for that.
            (_, Some(first)) => self.answer(Err(first.clone())),
            // The user may have stopped the source already, and the last step may be committed. So
            // only proof that the source has changed fails the cutover.
            _ if may_be_frozen && !is_freeze_lost(&error) => {}
            _ => self.request.failure = Some(error),
        }
    }

    fn is_answered(&self) -> bool {
        self.mirror.report().answer.is_some()
    }

    fn answer(&self, outcome: Result<String>) {
        match outcome {
            Ok(message) => self.publish_answer(String::new(), message),
            Err(error) => self.publish_answer(error.reason.to_owned(), error.message),
        }
    }

    /// Publishes the answer to the request, with an empty `failure_reason` on success. An earlier
    /// answer is replaced only if its reason differs.
    fn publish_answer(&self, failure_reason: String, message: String) {
        let is_finished = self.follower.state.mirroring.is_none();
        let since = self
            .request
            .freezing_since
            .filter(|_| is_finished && self.request.has_begun);
        let answer = MirrorAnswer {
            request: self.config.request.clone(),
            goal: self.config.goal,
            failure_reason,
            message,
            pause_ms: since.map_or(0, elapsed_ms),
        };
        let standing = self.mirror.report().answer;
        if standing.is_none_or(|standing| standing.failure_reason != answer.failure_reason) {
            self.mirror.update(|report| report.answer = Some(answer));
        }
    }

    async fn step(&mut self) -> Result<()> {
        self.follower.call(Vec::new(), 0).await?;
        let Some(record) = &self.follower.state.mirroring.clone() else {
            self.report_finished();
            sleep(POLL_INTERVAL).await;
            return Ok(());
        };
        let last = record.last.clone().unwrap_or_default();
        let has_failed = self.request.failure.is_some();
        match next_step(&self.config, &last, has_failed, self.is_answered()) {
            Step::Follow => self.follow(record).await,
            Step::Recall => {
                self.request.failure = None;
                self.publish_answer(last.failure_reason, last.failure_message);
                self.follow(record).await
            }
            Step::Check => {
                let description = self.check(record).await?;
                self.answer(Ok(description));
                Ok(())
            }
            Step::Begin => self.begin(record).await,
            Step::Reject => {
                self.end(record, Stage::Following, self.config.request.clone())
                    .await
            }
            Step::Freeze => {
                let since = *self.request.freezing_since.get_or_insert_with(Instant::now);
                let frozen = timeout_at((since + FREEZING_MAX).into(), self.freeze(record, last));
                let late = format!("the rest of the source was not copied within {FREEZING_MAX:?}");
                frozen
                    .await
                    .map_err(|_| Error::new(CUTOVER_ABORTED, late))?
            }
            Step::Hold => self.hold(record, last.revision).await,
            Step::Finish => self.finish(record, last).await,
            Step::Cancel => self.cancel(record, last).await,
            Step::Force => self.force().await,
            Step::Abort => self.end(record, Stage::Thawing, last.request).await,
            Step::Thaw => {
                self.thaw(record).await?;
                self.follower.advance(record, Stage::Following, last).await
            }
        }
    }

    fn report_finished(&mut self) {
        self.follower.disconnect();
        self.answer(match self.config.goal() {
            MirrorGoal::Freeze | MirrorGoal::Finish => {
                let warning = warning_suffix(self.request.auth_warning);
                Ok(format!(
                    "the cluster takes writes, and the source stays frozen{warning}"
                ))
            }
            MirrorGoal::Force => Ok(self.request.loss.clone().unwrap_or_else(|| {
                "the cluster takes writes, and lacks any that were not copied".to_owned()
            })),
            _ => Err(Error::new(
                CUTOVER_ABORTED,
                "the cutover has already finished, and cannot be undone",
            )),
        });
    }

    async fn follow(&mut self, record: &Mirroring) -> Result<()> {
        if matches!(self.config.goal(), MirrorGoal::Follow | MirrorGoal::Cancel) {
            let idle = "no cutover is in progress, and none keeps the source frozen";
            self.answer(Ok(idle.to_owned()));
        }
        // An activation that timed out can take effect after its cutover was aborted.
        self.thaw(record).await?;
        self.follower.follow().await
    }

    /// Rehearses a cutover by making those of its calls that change nothing, and describes the
    /// result.
    async fn check(&mut self, record: &Mirroring) -> Result<String> {
        self.thaw(record).await?;
        let source = self.follower.source().await?;
        source.check_not_proxy().await?;
        source.check_alarms(None).await?;
        let revision = self.follower.compare().await?;
        let started = Instant::now();
        self.request.auth_warning = source.check_auth(record.auth_digest).await?;
        source.refuses_writes().await?;
        let keys = source.count(0).await?;
        let leases = source.leases().await?.len();
        let took_ms = elapsed_ms(started);
        self.request.must_be_stopped = source.loses_access_control().await?;
        let warnings = self.request.warnings();
        self.finding = None;
        Ok(format!(
            "the hashes are equal at revision {revision}, and users and roles are unchanged; counting \
             {keys} keys and reading {leases} leases, as a cutover does while writes pause, took \
             {took_ms} ms{warnings}"
        ))
    }

    async fn begin(&mut self, record: &Mirroring) -> Result<()> {
        self.check(record).await?;
        // A source that is not frozen yet must be running, so waiting would only pause its writes.
        if let Some(why) = why_stop_source(&self.config, self.request.must_be_stopped) {
            let message = format!(
                "run `kubectl standby cutover --freeze-only`, stop etcd, and then finish: {why}"
            );
            return Err(Error::new(SOURCE_RUNNING, message));
        }
        for _ in 0..ROUNDS_MAX {
            let started = Instant::now();
            self.follower.catch_up().await?;
            if started.elapsed() < SHORT_ROUND {
                break;
            }
        }
        let next = Transition {
            request: self.config.request.clone(),
            ..Transition::default()
        };
        self.request.has_begun = true;
        self.follower.advance(record, Stage::Freezing, next).await
    }

    async fn freeze(&mut self, record: &Mirroring, mut next: Transition) -> Result<()> {
        let source = self.follower.source().await?;
        source
            .set_alarm(record.alarm_id, AlarmAction::Activate)
            .await?;
        source.check_alarms(Some(record.alarm_id)).await?;
        next.revision = self.follower.catch_up().await?;
        (next.keys, next.leases) = tokio::try_join!(source.count(next.revision), source.leases())?;
        check_frozen(&source, record, next.revision).await?;
        if next.leases.iter().any(|lease| lease.ttl_s <= 0) {
            return Err(Error::new(
                SOURCE_UNREACHABLE,
                "the source's leader lacks a listed lease",
            ));
        }
        self.request.polled_at = Some(Instant::now());
        self.follower.advance(record, Stage::Frozen, next).await
    }

    /// Returns a member of the frozen source, or `None` if the source is stopped (M3).
    async fn poll_frozen(&mut self, record: &Mirroring, revision: i64) -> Result<Option<Source>> {
        let was_polled = self
            .request
            .polled_at
            .is_some_and(|at| at.elapsed() < CALL_TIMEOUT + 2 * POLL_INTERVAL);
        // Writes are paused until the last step, so a source that was just found frozen or stopped
        // gets little time to answer.
        let is_urgent = was_polled && self.config.goal() == MirrorGoal::Finish;
        let poll = Poll {
            mirror: self.mirror,
            nodes: &self.config.targets,
            record,
            revision,
            limit: if is_urgent {
                LAST_CHECK_TIMEOUT
            } else {
                CALL_TIMEOUT
            },
        };
        let polled = Box::pin(poll.run(self.follower.member())).await;
        self.request.polled_at = polled.is_ok().then(Instant::now);
        match &polled {
            Ok(Some(member)) => self.follower.adopt(member.clone()),
            _ => self.follower.disconnect(),
        }
        polled
    }

    async fn hold(&mut self, record: &Mirroring, revision: i64) -> Result<()> {
        let warnings = self.request.warnings();
        self.answer(Ok(format!(
            "the source is frozen at revision {revision}, and the cluster has all its data{warnings}"
        )));
        self.poll_frozen(record, revision).await?;
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    async fn finish(&mut self, record: &Mirroring, last: Transition) -> Result<()> {
        if let Some(member) = self.poll_frozen(record, last.revision).await?
            && let Some(why) = why_stop_source(&self.config, member.loses_access_control().await?)
        {
            // The next polls are not urgent, so that one slow answer does not count as a stop.
            self.request.polled_at = None;
            let message = format!("{} still answers; {why}", member.url);
            return Err(Error::new(SOURCE_RUNNING, message));
        }
        self.follower.advance(record, Stage::Finished, last).await?;
        if self.follower.state.mirroring.is_none() {
            self.report_finished();
        }
        Ok(())
    }

    async fn cancel(&mut self, record: &Mirroring, last: Transition) -> Result<()> {
        match self.poll_frozen(record, last.revision).await {
            Ok(None) => Err(Error::new(
                SOURCE_UNREACHABLE,
                "the frozen source does not answer; start it to undo the cutover, or run `kubectl \
                 standby cutover` to finish it",
            )),
            Err(error) if !is_freeze_lost(&error) => Err(error),
            _ => self.end(record, Stage::Thawing, last.request).await,
        }
    }

    /// Opens the cluster with what can still be copied, and leaves the source as it is (M5).
    async fn force(&mut self) -> Result<()> {
        if self.request.loss.is_none() {
            let copied = timeout(LAST_COPY_TIMEOUT, self.follower.catch_up()).await;
            tracing::info!(?copied, "forcing the cutover after a last attempt to copy");
            self.follower.call(Vec::new(), 0).await?;
        }
        let report = self.mirror.report();
        let copied = report.target_revision;
        let seen = report.source_revision;
        self.request.loss = Some(describe_loss(copied, seen));
        let revision = copied.max(seen).saturating_add(FORCED_JUMP_REVISIONS);
        let jump = mirrorpb::mirror::Step::Force(revision);
        self.follower.call(vec![jump], 0).await?;
        self.finding = None;
        self.report_finished();
        Ok(())
    }

    /// Logs that the cutover `request` has failed or is aborted.
    async fn end(&mut self, record: &Mirroring, stage: Stage, request: String) -> Result<()> {
        let aborted = || Error::new(CUTOVER_ABORTED, "the cutover was aborted");
        let failure = self.request.failure.clone().unwrap_or_else(aborted);
        let next = Transition {
            request,
            failure_reason: failure.reason.to_owned(),
            failure_message: failure.message,
            ..Transition::default()
        };
        self.follower.advance(record, stage, next).await
    }

    /// Deactivates the alarms of abandoned cutovers, and no others.
    async fn thaw(&mut self, record: &Mirroring) -> Result<()> {
        if record.last.is_none() {
            return Ok(());
        }
        let source = self.follower.source().await?;
        for id in source.alarms().await? {
            if is_abandoned(record, id) {
                source.set_alarm(id, AlarmAction::Deactivate).await?;
            }
        }
        Ok(())
    }
}
