//! Requests each step of a cutover by annotation, and waits for its outcome.

use jiff::Timestamp;
use kube::ResourceExt;
use serde_json::json;
use standby_api::backup::CONDITION_RESTORED;
use standby_api::migration::{
    ANNOTATION_CUTOVER, CutoverRequest, CutoverStep, EtcdSource, MirrorPhase, MirrorStatus,
};
use standby_api::orders::short;
use standby_api::reasons::BackupReason;
use standby_api::{OrderOutcome, OrderStatus, StandbyCluster};
use tokio::time::{Instant, sleep};

use crate::cli::Cutover;
use crate::client::ApiClient;
use crate::cluster::{condition, declined, full_name};
use crate::error::{Error, Result};
use crate::limits::{CUTOVER_ABORT_MS, CUTOVER_POLL_MS, WRITE_ATTEMPTS, ms};
use crate::progress::ProgressLine;

pub(super) struct Steps<'a> {
    client: &'a ApiClient,
    args: &'a Cutover,
    /// As last read.
    cluster: Box<StandbyCluster>,
    /// The token of the freeze that this command has requested or continues.
    freeze: Option<String>,
}

impl<'a> Steps<'a> {
    pub(super) async fn begin(client: &'a ApiClient, args: &'a Cutover) -> Result<Self> {
        let cluster = Box::new(client.find(args.cluster.as_deref()).await?);
        let name = full_name(&cluster);
        let mut steps = Self {
            client,
            args,
            cluster,
            freeze: None,
        };
        if steps.source().is_none() {
            return Err(declined(format!(
                "{name} does not set spec.bootstrap.etcd.follow"
            )));
        }
        if steps.mirror().is_none() {
            let status = steps.cluster.status.as_ref();
            let restored = status.and_then(|status| condition(status, CONDITION_RESTORED));
            let why = restored.map_or("it is starting", |restored| &restored.message);
            return Err(declined(format!("{name} is not following etcd: {why}")));
        }
        steps.freeze = steps.active_freeze().filter(|_| !args.dry_run);
        Ok(steps)
    }

    pub(super) fn cluster(&self) -> &StandbyCluster {
        &self.cluster
    }

    pub(super) fn mirror(&self) -> Option<&MirrorStatus> {
        self.cluster.status.as_ref()?.mirror.as_deref()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.mirror()
            .is_some_and(|mirror| mirror.phase == MirrorPhase::Finished)
    }

    pub(super) fn may_have_frozen(&self) -> bool {
        self.freeze.is_some()
    }

    pub(super) fn endpoints(&self) -> String {
        let source = self.source();
        source.map_or_default(|source| source.endpoints.join(","))
    }

    fn source(&self) -> Option<&EtcdSource> {
        self.cluster.spec.bootstrap.as_ref()?.followed()
    }

    fn request(&self) -> Option<CutoverRequest> {
        let request = CutoverRequest::parse(self.cluster.annotations().get(ANNOTATION_CUTOVER)?);
        request.filter(|request| Some(&request.uid) == self.cluster.metadata.uid.as_ref())
    }

    fn row(&self, request: &CutoverRequest) -> Option<&OrderStatus> {
        let order = short(ANNOTATION_CUTOVER);
        let value = request.to_string();
        let mut rows = self.cluster.status.as_ref()?.orders.iter();
        rows.find(|row| row.order == order && row.value == value)
    }

    /// The token of the cutover that is requested and has not failed.
    fn active_freeze(&self) -> Option<String> {
        let request = self.request()?;
        let is_active = match self.row(&request).map(|row| row.outcome) {
            Some(OrderOutcome::Refused) => false,
            Some(OrderOutcome::Done) => request.step.freezes(),
            _ => continues_freeze(request.step),
        };
        is_active.then_some(request.token)
    }

    pub(super) fn force_advice(&self) -> String {
        format!(
            "If etcd is lost for good, `kubectl standby cutover {} -n {} --accept-data-loss --cluster \
             {}` opens the cluster with what was copied.",
            self.cluster.name_any(),
            self.cluster.namespace().unwrap_or_default(),
            full_name(&self.cluster)
        )
    }

    fn refusal(&self, why: String) -> Error {
        let is_lost = [BackupReason::SourceUnreachable, BackupReason::SourceChanged];
        let is_lost = is_lost
            .iter()
            .any(|reason| why.starts_with(reason.as_str()));
        Error::Refused {
            why,
            suggestion: is_lost.then(|| self.force_advice()),
        }
    }

    /// Requests `step`, and returns the mirror's message once it is done.
    pub(super) async fn take(&mut self, step: CutoverStep) -> Result<String> {
        let request = Box::pin(self.submit(step)).await?;
        let timeout = match step {
            CutoverStep::Abort | CutoverStep::Cancel => ms(CUTOVER_ABORT_MS),
            _ => self.args.timeout,
        };
        let progress = ProgressLine::start(step.to_string());
        let start = Instant::now();
        loop {
            sleep(ms(CUTOVER_POLL_MS)).await;
            Box::pin(self.refresh()).await?;
            if self.request().as_ref() != Some(&request) {
                return Err(declined("another request has replaced this one"));
            }
            let last = match self.row(&request).cloned() {
                None => "waiting for the operator".to_owned(),
                Some(row) => match row.outcome {
                    OrderOutcome::Accepted => row.reason,
                    OrderOutcome::Done => return Ok(row.reason),
                    OrderOutcome::Refused | OrderOutcome::Void => {
                        return Err(self.refusal(row.reason));
                    }
                },
            };
            progress.show(&format!("{step}: {last}"));
            if start.elapsed() >= timeout {
                let what = format!("{}: {step}", full_name(&self.cluster));
                let seconds = timeout.as_secs();
                return Err(Error::WaitTimeout {
                    what,
                    seconds,
                    last,
                });
            }
        }
    }

    /// The patch is conditional, so one that is delayed cannot overwrite a later abort.
    async fn submit(&mut self, step: CutoverStep) -> Result<CutoverRequest> {
        let continued = self.freeze.clone().filter(|_| continues_freeze(step));
        // The time only makes the token differ from earlier ones.
        let token = continued.unwrap_or_else(|| Timestamp::now().as_microsecond().to_string());
        let request = CutoverRequest::new(step, &token, &self.cluster.uid().unwrap_or_default());
        for _ in 0..WRITE_ATTEMPTS {
            self.refresh().await?;
            // Any other request would abort it.
            if self
                .active_freeze()
                .is_some_and(|token| Some(token) != self.freeze)
            {
                return Err(declined("a cutover is in progress: finish or abort it"));
            }
            let patch = json!({"metadata": {
                "annotations": {ANNOTATION_CUTOVER: request.to_string()},
                "resourceVersion": self.cluster.resource_version(),
            }});
            // Set first, because a patch can take effect without an answer.
            let before = self.freeze.clone();
            if step.freezes() {
                self.freeze = Some(token.clone());
            }
            let written = self.client.patch(&self.cluster, &patch).await;
            if matches!(written, Ok(None) | Err(Error::Forbidden { .. })) {
                self.freeze = before;
            }
            if written?.is_some() {
                if step == CutoverStep::Abort {
                    self.freeze = None;
                }
                return Ok(request);
            }
        }
        Err(Error::Conflict(full_name(&self.cluster), WRITE_ATTEMPTS))
    }

    async fn refresh(&mut self) -> Result<()> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let found = self
            .client
            .get(&namespace, &self.cluster.name_any())
            .await?;
        let found = found.filter(|found| found.uid() == self.cluster.uid());
        *self.cluster = found.ok_or_else(|| Error::Deleted(full_name(&self.cluster)))?;
        Ok(())
    }
}

/// Whether `step` uses the same token as the freeze before it. `Cancel` does, so that the cutover can
/// still be finished for as long as the source stays frozen.
fn continues_freeze(step: CutoverStep) -> bool {
    step.freezes() || step == CutoverStep::Cancel
}
