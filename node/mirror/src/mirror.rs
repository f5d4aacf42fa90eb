//! The mirror's loop, and the steps of a cutover. A step may be interrupted anywhere.

use std::convert::Infallible;
use std::time::Instant;

use standby_archive::{Error, Result};
use standby_control::mirror::{
    CUTOVER_ABORTED, HASH_MISMATCH, SOURCE_AUTH_CHANGED, SOURCE_UNREACHABLE, TARGET_UNREACHABLE,
};
use standby_control::v1::{MirrorAnswer, MirrorConfig, MirrorGoal};
use standby_etcd::pb::etcdserverpb::alarm_request::AlarmAction;
use standby_etcd::pb::mirrorpb::{Mirroring, Stage, Transition};
use tokio::time::{sleep, timeout, timeout_at};

use crate::follower::Follower;
use crate::limits::{
    CALL_TIMEOUT, FREEZING_MAX, LAST_CHECK_TIMEOUT, LAST_ROUND, OUTAGE_MAX, OUTAGE_REPORT_DELAY,
    POLL_INTERVAL, RETRY_PAUSE,
};
use crate::plan::{Step, is_abandoned, next_step, wants_cutover};
use crate::status::{Mirror, elapsed_ms};
use crate::target::{Dial, Target};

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
    /// When the last poll of the frozen source ended.
    polled_at: Option<Instant>,
    warning: &'static str,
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
            // Without a goal, a restarted mirror would abort the cutover.
            tokio::select! {
                biased;
                _ = configs.changed() => {}
                never = Box::pin(driver.pursue(config.clone().unwrap_or_default())), if config.is_some() => match never {},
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
            let lasted = self
                .request
                .failing_since
                .get_or_insert_with(Instant::now)
                .elapsed();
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
            sleep((lasted / 10).clamp(RETRY_PAUSE.0, RETRY_PAUSE.1)).await;
        }
    }

    fn report_failure(&self, failure: Option<&Error>) {
        let failure = failure.map(|it| (it.reason.to_owned(), it.message.clone()));
        self.mirror
            .update(|it| (it.failure_reason, it.failure_message) = failure.unwrap_or_default());
    }

    fn fail_request(&mut self, error: Error) {
        if [HASH_MISMATCH, SOURCE_AUTH_CHANGED].contains(&error.reason) {
            self.finding = Some(error.clone());
        }
        let stage = self.follower.state.mirroring.as_ref().map(Mirroring::stage);
        let may_be_frozen = stage.is_none_or(|it| it == Stage::Frozen);
        match (self.config.goal(), &self.request.failure) {
            (MirrorGoal::Check, _) if !self.is_answered() => {
                self.answer(error.reason, &error.message);
            }
            (MirrorGoal::Check | MirrorGoal::Follow, _) => {}
            // Undoing the cutover has failed too, so the user must not wait for that.
            (_, Some(first)) => self.answer(first.reason, &first.message),
            // The source may be stopped already, and the last step may be committed.
            _ if may_be_frozen && error.reason == TARGET_UNREACHABLE => {}
            _ => self.request.failure = Some(error),
        }
    }

    fn is_answered(&self) -> bool {
        self.mirror.report().answer.is_some()
    }

    /// `failure_reason` is empty on success. An answer stands until its outcome changes.
    fn answer(&self, failure_reason: &str, message: &str) {
        let is_finished = self.follower.state.mirroring.is_none();
        let since = self
            .request
            .freezing_since
            .filter(|_| is_finished && self.request.has_begun);
        let answer = MirrorAnswer {
            request: self.config.request.clone(),
            goal: self.config.goal,
            failure_reason: failure_reason.to_owned(),
            message: message.to_owned(),
            pause_ms: since.map_or(0, elapsed_ms),
        };
        let standing = self.mirror.report().answer;
        if standing.is_none_or(|it| it.failure_reason != failure_reason) {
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
        match next_step(
            &self.config,
            &last,
            self.request.failure.is_some(),
            self.is_answered(),
        ) {
            Step::Follow => self.follow(record).await,
            Step::Recall => {
                self.request.failure = None;
                self.answer(&last.failure_reason, &last.failure_message);
                self.follow(record).await
            }
            Step::Check => self
                .check(record)
                .await
                .map(|checked| self.answer("", &checked)),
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
            Step::Finish => {
                self.poll_frozen(record, last.revision).await?;
                self.follower.advance(record, Stage::Finished, last).await?;
                if self.follower.state.mirroring.is_none() {
                    self.report_finished();
                }
                Ok(())
            }
            Step::Abort => self.end(record, Stage::Thawing, last.request).await,
            Step::Thaw => {
                self.thaw(record).await?;
                self.follower.advance(record, Stage::Following, last).await
            }
        }
    }

    fn report_finished(&mut self) {
        self.follower.disconnect();
        if wants_cutover(&self.config) {
            let warning = self.request.warning;
            self.answer(
                "",
                &format!("the cluster takes writes, and the source stays frozen{warning}"),
            );
        } else {
            self.answer(
                CUTOVER_ABORTED,
                "the cutover has already finished, and cannot be undone",
            );
        }
    }

    async fn follow(&mut self, record: &Mirroring) -> Result<()> {
        if self.config.goal() == MirrorGoal::Follow {
            self.answer(
                "",
                "no cutover is in progress, and none keeps the source frozen",
            );
        }
        // An activation that timed out can take effect after its cutover was aborted.
        self.thaw(record).await?;
        self.follower.follow().await
    }

    /// Makes every call of a cutover that changes nothing, and describes the result.
    async fn check(&mut self, record: &Mirroring) -> Result<String> {
        self.thaw(record).await?;
        let source = self.follower.source().await?;
        source.check_alarms(None).await?;
        let revision = self.follower.compare().await?;
        let started = Instant::now();
        let warning = source.check_auth(record.auth_digest).await?;
        let (keys, leases) = (source.count(0).await?, source.leases().await?.len());
        self.finding = None;
        Ok(format!(
            "the hashes are equal at revision {revision}, and users and roles are unchanged; counting \
             {keys} keys and reading {leases} leases, as a cutover does while writes pause, took {} \
             ms{warning}",
            elapsed_ms(started)
        ))
    }

    async fn begin(&mut self, record: &Mirroring) -> Result<()> {
        self.check(record).await?;
        for _ in 0..LAST_ROUND.1 {
            let started = Instant::now();
            self.follower.catch_up().await?;
            if started.elapsed() < LAST_ROUND.0 {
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
        self.check_frozen(record, next.revision).await?;
        if next.leases.iter().any(|lease| lease.ttl_s <= 0) {
            return Err(Error::new(
                SOURCE_UNREACHABLE,
                "the source's leader lacks a listed lease",
            ));
        }
        self.request.polled_at = Some(Instant::now());
        self.follower.advance(record, Stage::Frozen, next).await
    }

    /// Checks that the source is still what the cluster has (M3).
    async fn check_frozen(&mut self, record: &Mirroring, revision: i64) -> Result<()> {
        let source = self.follower.source().await?;
        if source.revision().await? != revision || !source.refuses_writes().await? {
            return Err(Error::new(
                CUTOVER_ABORTED,
                "the source has accepted writes again, as after `etcdctl alarm disarm`",
            ));
        }
        self.request.warning = source.check_auth(record.auth_digest).await?;
        Ok(())
    }

    /// Like [`Self::check_frozen`], for a source that may be stopped, or whose address may lead to
    /// the cluster by now.
    async fn poll_frozen(&mut self, record: &Mirroring, revision: i64) -> Result<()> {
        let was_polled = self
            .request
            .polled_at
            .is_some_and(|at| at.elapsed() < CALL_TIMEOUT + 2 * POLL_INTERVAL);
        let is_urgent = was_polled && self.config.goal() == MirrorGoal::Finish;
        let limit = if is_urgent {
            LAST_CHECK_TIMEOUT
        } else {
            CALL_TIMEOUT
        };
        let polling = async {
            // The second time on any member, because only the first one may have stopped.
            for _ in 0..2 {
                match self.check_frozen(record, revision).await {
                    Err(error)
                        if ![CUTOVER_ABORTED, SOURCE_AUTH_CHANGED].contains(&error.reason) =>
                    {
                        self.follower.disconnect();
                    }
                    checked => return Some(checked),
                }
            }
            None
        };
        let checked = timeout(limit, polling).await.ok().flatten();
        self.request.polled_at = Some(Instant::now());
        checked.unwrap_or_else(|| {
            self.follower.disconnect();
            Ok(())
        })
    }

    async fn hold(&mut self, record: &Mirroring, revision: i64) -> Result<()> {
        let warning = self.request.warning;
        self.answer("", &format!("the source is frozen at revision {revision}, and the cluster has all its data{warning}"));
        self.poll_frozen(record, revision).await?;
        sleep(POLL_INTERVAL).await;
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
