//! Restores a backup as a scratch copy, for a rewind to a target that the history no longer has.
//!
//! The copy's name follows from the cluster and the target, so the apply finds the preview's copy. Its
//! expiry is extended while a command uses it, so the operator deletes it if this process is lost.

use std::convert::Infallible;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use kube::ResourceExt as _;
use serde_json::json;
use standby_api::backup::ANNOTATION_EXPIRES_AT;
use standby_api::{OrderOutcome, StandbyCluster};
use tokio::time::sleep;

use super::flags::Target;
use crate::cli::{Restore, Rewind};
use crate::client::ApiClient;
use crate::cluster::{full_name, refused};
use crate::document::{Header, OutcomeDocument};
use crate::error::{Error, Result};
use crate::limits::{REWIND_COPY_LIFE_MS, REWIND_COPY_RENEW_MS, ms};
use crate::output::note;
use crate::render;
use crate::restore::{self, expiry_after};
use crate::terminal::interrupted;

/// The label of a copy that no command uses. Its value is the name of the cluster to rewind.
const LABEL_IDLE: &str = "standby.dev/previewed-for";
/// What the suffix of a copy's name leaves for the cluster's.
const NAME_PREFIX_MAX: usize = 24;

pub(super) struct Scratch<'a> {
    /// A client for the cluster's namespace.
    api: ApiClient,
    cluster: &'a StandbyCluster,
    request: Restore,
    is_quiet: bool,
}

impl<'a> Scratch<'a> {
    /// `None` if the cluster has no backups.
    pub fn new(
        api: &ApiClient,
        cluster: &'a StandbyCluster,
        args: &Rewind,
        target: Target,
    ) -> Option<Self> {
        let (time, revision, tid) = match target {
            Target::Time(time) => (Some(time), None, None),
            Target::Revision(revision) => (None, Some(revision), None),
            Target::BeforeRevision(revision) => (None, Some(revision - 1), None),
            // A restore can stop only after a transaction, so the copy is read as of just before it.
            Target::Tid(tid) | Target::BeforeTid(tid) => (None, None, Some(tid)),
        };
        let subject = (cluster.uid(), time, revision, tid);
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(subject) >> 32;
        let request = Restore {
            name: format!("{:.NAME_PREFIX_MAX$}-rewind-{hash:08x}", cluster.name_any()),
            time,
            revision,
            tid,
            scratch: true,
            timeout: args.timeout,
            ..Restore::default()
        };
        cluster.spec.backup.is_some().then(|| Self {
            api: ApiClient {
                namespace: cluster.namespace().unwrap_or_default(),
                ..api.clone()
            },
            cluster,
            request,
            is_quiet: args.quiet,
        })
    }

    /// Runs `work` on the restored copy. The copy is kept for the next command after a preview or a
    /// refusal, and deleted otherwise. `cause` says why the history does not suffice.
    pub async fn lend<T>(
        self,
        cause: &str,
        is_preview: bool,
        work: impl AsyncFnOnce(&StandbyCluster) -> Result<T>,
    ) -> Result<T> {
        let (api, name) = (self.api.clone(), self.request.name.clone());
        self.inform(&format!("{cause}, so a backup is restored as {name}"));
        let mut is_worth_keeping = false;
        let used = Box::pin(async {
            let (copy, outcome) = self.restore().await?;
            // The commands of the options need the copy.
            is_worth_keeping = outcome.outcome == OrderOutcome::Done || !outcome.options.is_empty();
            if outcome.outcome != OrderOutcome::Done {
                let options = render::options(&Header::of("Change", &copy), &outcome.options);
                return Err(Error::Refused {
                    why: format!("the backup cannot be restored: {}", outcome.reason),
                    suggestion: options.map(|options| options + "Then repeat the rewind."),
                });
            }
            self.inform(&outcome.reason);
            work(&copy).await
        });
        let result = tokio::select! {
            // If `work` notices the signal, it knows better what has been written.
            biased;
            result = used => result,
            never = keep_alive(&api, &name) => match never {},
            () = interrupted() => Err(Error::Interrupted("nothing was written".to_owned())),
        };
        let is_needed = match &result {
            Ok(_) => is_preview,
            Err(error) => is_worth_keeping && matches!(error.exit_code(), 4 | 6),
        };
        let outcome = self.release(is_needed).await.unwrap_or_else(|error| {
            Some(format!(
                "the operator deletes {name} within an hour: {error}"
            ))
        });
        if let Some(outcome) = outcome {
            note(&outcome);
        }
        result
    }

    fn inform(&self, text: &str) {
        if !self.is_quiet {
            note(text);
        }
    }

    /// The request has a target, so a copy that has adopted old volumes ends as refused.
    async fn restore(&self) -> Result<(StandbyCluster, OutcomeDocument)> {
        let (api, name) = (&self.api, &self.request.name);
        let (mut manifest, _) = restore::prepare(api, self.cluster.clone(), &self.request).await?;
        manifest["metadata"]["annotations"][ANNOTATION_EXPIRES_AT] =
            expiry_after(REWIND_COPY_LIFE_MS).into();
        // The copies of earlier previews would hold their resources until they expire.
        for other in api.list(Some(&api.namespace)).await? {
            let is_idle = other.labels().get(LABEL_IDLE) == Some(&self.cluster.name_any());
            if is_idle && other.expiry().is_some() && other.name_any() != *name {
                api.delete(&other, other.resource_version()).await?;
            }
        }
        let wanted = serde_json::from_value(manifest)?;
        let (copy, is_new) = restore::create(api, self.cluster, &wanted).await?;
        if !is_new {
            extend(api, &copy, None).await?;
        }
        let finished = restore::wait(api, name, self.request.timeout).await;
        finished.map_err(|error| match error {
            // Unlike other requests, this one does not remain in place.
            Error::WaitTimeout { .. } => {
                refused(error.to_string(), "remove that cause, or raise --timeout")
            }
            error => error,
        })
    }

    /// Deletes the copy or marks it as idle. Returns what the user must know of a copy that stays.
    async fn release(&self, is_needed: bool) -> Result<Option<String>> {
        let found = self
            .api
            .get(&self.api.namespace, &self.request.name)
            .await?;
        let Some(copy) = found.filter(|copy| copy.expiry().is_some()) else {
            return Ok(None);
        };
        if !is_needed {
            return self.api.delete(&copy, None).await.map(|()| None);
        }
        extend(&self.api, &copy, Some(self.cluster.name_any())).await?;
        Ok(Some(format!(
            "the copy {} stays for an hour, for the next rewind to this target",
            full_name(&copy)
        )))
    }
}

/// Restarts the life of a copy, and sets or removes its [`LABEL_IDLE`].
async fn extend(api: &ApiClient, copy: &StandbyCluster, idle: Option<String>) -> Result<()> {
    let patch = json!({"metadata": {
        "uid": copy.uid(),
        "labels": {LABEL_IDLE: idle},
        "annotations": {ANNOTATION_EXPIRES_AT: expiry_after(REWIND_COPY_LIFE_MS)},
    }});
    api.patch(copy, &patch).await.map(drop)
}

async fn keep_alive(api: &ApiClient, name: &str) -> Infallible {
    loop {
        sleep(ms(REWIND_COPY_RENEW_MS)).await;
        // The life outlasts many failed attempts.
        if let Ok(Some(copy)) = api.get(&api.namespace, name).await {
            let _ = extend(api, &copy, None).await;
        }
    }
}
