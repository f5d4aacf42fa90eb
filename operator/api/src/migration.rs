//! The move from a running etcd: `spec.bootstrap.etcd`, `status.mirror` and the cutover request.

use std::fmt;

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::{REQUEST_LENGTH_MAX, Revisions};

/// Request, a [`CutoverRequest`]: a step of the move from the followed etcd.
pub const ANNOTATION_CUTOVER: &str = "standby.dev/cutover";

/// A running etcd to copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.follow) || !self.follow || !has(self.revisions) || self.revisions == 'Keep'").message(
        "follow needs revisions: Keep"
    )
)]
pub struct EtcdSource {
    /// Client URLs of its members, such as `https://etcd-0.etcd:2379`.
    #[schemars(length(min = 1, max = 32), inner(length(max = 300)))]
    #[x_kube(validation = Rule::new("self.all(url, url.matches('^https?://[^/@, ]+:[0-9]+/?$'))").message(
        "each endpoint must be http://HOST:PORT or https://HOST:PORT"
    ))]
    pub endpoints: Vec<String>,
    /// A Secret with those keys that the source needs: ca.crt; tls.crt and tls.key; username and
    /// password. With authentication, the user needs the role root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::backup::secret_reference")]
    pub credentials_secret: Option<LocalObjectReference>,
    /// Keeps copying the source's writes, and refuses clients, until kubectl standby cutover.
    #[serde(default)]
    pub follow: bool,
    /// Jump: the revision rises above any that the source may have issued, so that old watchers list
    /// again. Keep: watches resume. Defaults to Keep with follow, and to Jump without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Revisions")]
    pub revisions: Option<Revisions>,
    /// Without follow: accepts a copy that lacks the writes which the source takes meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_missing_writes: bool,
    /// Accepts a copy that lacks the source's keys of the v2 API, or those that kine cannot list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_missing_keys: bool,
}

impl EtcdSource {
    /// `revisions`, or its default.
    #[must_use]
    pub fn effective_revisions(&self) -> Revisions {
        let implied = self.follow.then_some(Revisions::Keep);
        self.revisions.or(implied).unwrap_or_default()
    }
}

/// The state of the copy, as the mirror last reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// How far the move has come. Starting: the mirror has not reached the primary yet. Following:
    /// it copies the source's writes. Freezing: the source is being made to refuse writes. Frozen:
    /// it refuses them, and the cluster has all its data. Thawing: the cutover is being undone.
    /// Finished: the cluster accepts writes.
    pub phase: MirrorPhase,
    /// The source's version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub source_version: Option<String>,
    /// The source's revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_revision: Option<i64>,
    /// The last revision that was copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// The cluster has all writes that the source had this many milliseconds ago. Unset while the
    /// mirror does not report, and after the cutover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// How long neither side accepted writes during the cutover, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<i64>,
    /// During a cutover: the command that makes the source writable again without the mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub thaw_command: Option<String>,
}

impl MirrorStatus {
    /// The number of revisions that are still to be copied, while the lag is known.
    #[must_use]
    pub fn lag_revisions(&self) -> Option<i64> {
        self.lag_ms?;
        Some(self.source_revision?.saturating_sub(self.revision?).max(0))
    }
}

/// How far the move has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MirrorPhase {
    /// The mirror has not reached the primary yet.
    #[default]
    Starting,
    /// The source accepts writes, and the mirror copies them.
    Following,
    /// The source is being made to refuse writes.
    Freezing,
    /// The source refuses writes, and the cluster has all its data.
    Frozen,
    /// The cutover is being undone.
    Thawing,
    /// The cluster accepts writes. This is final.
    Finished,
}

impl MirrorPhase {
    /// Whether both sides may be refusing writes.
    #[must_use]
    pub fn is_cutting_over(self) -> bool {
        matches!(self, Self::Freezing | Self::Frozen | Self::Thawing)
    }
}

string_enum! {
    /// What a [`CutoverRequest`] asks for.
    CutoverStep {
        /// Run the checks, and leave the source unchanged.
        Check = "check",
        /// Run the checks, make the source refuse writes, and copy the rest.
        Freeze = "freeze",
        /// Open the cluster to clients after a `Freeze`, once the source is stopped.
        Finish = "finish",
        /// Like `Freeze`, and then open the cluster to clients although the source still answers.
        FinishRunning = "finish-running",
        /// Make the source writable, and follow it again.
        Abort = "abort",
        /// Like `Abort`, but keep a completed freeze for as long as the source does not answer.
        Cancel = "cancel",
        /// Open the cluster in any phase, and lose the writes that were not copied.
        Force = "force",
    }
}

impl CutoverStep {
    /// Whether the step makes the source refuse writes.
    #[must_use]
    pub fn freezes(self) -> bool {
        matches!(self, Self::Freeze | Self::Finish | Self::FinishRunning)
    }
}

/// The value of [`ANNOTATION_CUTOVER`]: `<step>:<token>@<uid>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutoverRequest {
    /// The step.
    pub step: CutoverStep,
    /// Names one attempt. A finish continues the freeze with the same token.
    pub token: String,
    /// The UID of the `StandbyCluster`, so that a copy of its manifest freezes nothing.
    pub uid: String,
}

impl CutoverRequest {
    /// A request for the cluster whose resource has this `uid`.
    #[must_use]
    pub fn new(step: CutoverStep, token: &str, uid: &str) -> Self {
        let token = token.to_owned();
        let uid = uid.to_owned();
        Self { step, token, uid }
    }

    /// Returns `None` if `value` is malformed.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        let (step, rest) = value.trim().split_once(':')?;
        let fits = |part: &str| (1..=REQUEST_LENGTH_MAX).contains(&part.len());
        let (token, uid) = rest.split_once('@')?;
        if !fits(token) || !fits(uid) {
            return None;
        }
        Some(Self::new(step.parse().ok()?, token, uid))
    }
}

impl fmt::Display for CutoverRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}@{}", self.step, self.token, self.uid)
    }
}
