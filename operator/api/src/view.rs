//! The `StandbyView` resource: a cluster's recorded view, and the validation that rejects unsafe
//! changes to it.
//!
//! The rules of [`standby_core::View`] (V1, V3, V4, V10) are repeated in CEL so that the API server
//! enforces them on every client, including the operator. [`check_change`] is the Rust equivalent
//! of the CEL; a property test checks that the two agree.
#![allow(
    clippy::duplicated_attributes,
    reason = "printer columns of the same type are not duplicates"
)]

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use standby_core::{ClusterId, Epoch, NodeId, View, ViewError};

/// The primary and the in-sync nodes of a cluster. Written only by the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "standby.dev",
    version = "v1alpha1",
    kind = "StandbyView",
    plural = "standbyviews",
    shortname = "sbv",
    category = "standby",
    namespaced,
    derive = "PartialEq",
    doc = "The recorded view of a StandbyCluster: its primary and the nodes that have every \
         acknowledged write. Written only by the operator; validation rules reject any change \
         that could lose acknowledged writes.",
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".spec.epoch"),
    printcolumn(name = "Primary", type_ = "string", json_path = ".spec.primary"),
    printcolumn(
        name = "Synchronous",
        type_ = "string",
        json_path = ".spec.synchronous"
    ),
    printcolumn(name = "Alone", type_ = "boolean", json_path = ".spec.alone"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!self.alone || self.synchronous.size() == 0")
        .field_path(".alone")
        .message("alone and synchronous are mutually exclusive"),
    validation = Rule::new("!(self.primary in self.synchronous)")
        .field_path(".primary")
        .message("the primary must not be in synchronous"),
    validation = Rule::new("self.primary in self.complete")
        .field_path(".complete")
        .message("the primary must be in complete"),
    validation = Rule::new("!(self.alone || self.synchronous.size() > 0) || (self.complete.size() == self.synchronous.size() + 1 && self.synchronous.all(n, n in self.complete))")
        .field_path(".complete")
        .message("complete must be exactly the primary and the synchronous nodes in a view that can \
             acknowledge writes"),
    validation = Rule::new("!has(self.consent) || self.consent.epoch == self.epoch")
        .field_path(".consent.epoch")
        .message("consent.epoch must equal epoch"),
    validation = Rule::new("!has(self.consent) || self.consent.kind != 'recovery' || !(self.alone || self.synchronous.size() > 0)")
        .message("a recovered view must first be recorded with no synchronous node and not alone (V10)"),
    validation = Rule::new("oldSelf.hasValue() || (has(self.consent) && self.consent.kind == 'recovery') || (self.epoch > 1 && self.run != '') || (self.epoch == 1 && !self.alone && self.synchronous.size() == 0 && self.complete.size() == 1)")
        .optional_old_self(true)
        .message("the first view must have epoch 1, no synchronous node, and only the primary in \
             complete; a view from a backup must name its run, and to recover a lost view, set \
             consent.kind to recovery (V10)"),
    validation = Rule::new("self.epoch != oldSelf.epoch || self == oldSelf")
        .message("a recorded view is immutable: use the next epoch"),
    validation = Rule::new("self.epoch == oldSelf.epoch || self.epoch == oldSelf.epoch + 1 || (self.epoch > oldSelf.epoch && has(self.consent) && self.consent.kind == 'recovery')")
        .field_path(".epoch")
        .message("epoch must be one more than recorded"),
    validation = Rule::new("self.epoch == oldSelf.epoch || self.primary in oldSelf.complete || has(self.consent)")
        .field_path(".primary")
        .message(Message::Expression("'primary ' + self.primary + ' was not complete in the recorded epoch: promoting it could lose acknowledged writes (V3)'".into())),
    validation = Rule::new("self.epoch == oldSelf.epoch || self.primary == oldSelf.primary || !(self.alone || self.synchronous.size() > 0)")
        .message("a new primary must first be recorded with no synchronous node and not alone (V4)"),
    validation = Rule::new("self.epoch == oldSelf.epoch || self.run == oldSelf.run || !(self.alone || self.synchronous.size() > 0)")
        .field_path(".run")
        .message("a view that can acknowledge writes must name the same run as the previous view (V3)"),
    validation = Rule::new("self.epoch == oldSelf.epoch || self.alone || self.synchronous.size() > 0 || (has(self.consent) && self.consent.kind == 'recovery') || self.complete.all(n, n in oldSelf.complete || (has(self.consent) && n == self.primary))")
        .field_path(".complete")
        .message("no node may be added to complete in a view that cannot acknowledge writes"),
    validation = Rule::new("self.epoch == oldSelf.epoch || !has(self.consent) || self.consent.kind != 'acceptDataLoss' || self.primary in oldSelf.complete || self.complete.size() == 1")
        .field_path(".complete")
        .message("after a promotion with data loss, complete must contain only the new primary"),
    validation = Rule::new("!has(self.closed) || !(self.alone || self.synchronous.size() > 0)")
        .field_path(".closed")
        .message("a closing view must have no synchronous node and not be alone"),
    validation = Rule::new("self.epoch == oldSelf.epoch || !has(oldSelf.closed) || (has(self.consent) && self.consent.kind == 'recovery')")
        .message("the recorded view is closed because another site took over: promote this site with standby.dev/promote-site")
)]
pub struct StandbyViewSpec {
    /// ID of the cluster that this view belongs to. Immutable.
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message(Message::Expression(
        "'clusterId must not change: was ' + oldSelf + ', got ' + self".into()
    )))]
    pub cluster_id: String,
    /// Sequence number of the view. Every change increments it.
    #[schemars(range(min = 1))]
    pub epoch: i64,
    /// The only node that may acknowledge writes in this epoch, as name/volume.
    #[schemars(
        length(max = 128),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?/[0-9a-f]{16}$")
    )]
    pub primary: String,
    /// ID of the primary's process that this view is valid for. If empty, the first process to
    /// adopt the view.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub run: String,
    /// The nodes that must have a write on disk before it is acknowledged.
    #[x_kube(merge_strategy = ListMerge::Set)]
    #[schemars(
        length(max = 10),
        inner(
            length(max = 128),
            regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?/[0-9a-f]{16}$")
        )
    )]
    pub synchronous: Vec<String>,
    /// Whether the primary may acknowledge writes without a synchronous standby.
    pub alone: bool,
    /// The complete set: the nodes that have every acknowledged write and may therefore be
    /// promoted.
    #[x_kube(merge_strategy = ListMerge::Set)]
    #[schemars(
        length(min = 1, max = 10),
        inner(
            length(max = 128),
            regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?/[0-9a-f]{16}$")
        )
    )]
    pub complete: Vec<String>,
    /// Approval of a change that validation would otherwise reject. Valid only for this epoch, and
    /// waives only the rules that its kind covers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Consent>,
    /// Set if this site has stopped accepting writes in favor of another. Only the promotion of
    /// this site may follow such a view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<Closed>,
}

/// Why and where a site's own history ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Closed {
    /// The site that takes over.
    #[schemars(length(min = 1, max = 15))]
    pub site: String,
    /// The epoch in which that site was promoted by force. Unset if this site was demoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub superseded_by: Option<i64>,
    /// Epoch of the last committed entry.
    #[schemars(range(min = 0))]
    pub last_epoch: i64,
    /// Index of the last committed entry.
    #[schemars(range(min = 0))]
    pub last_index: i64,
}

/// Approval of a view change that validation would otherwise reject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Consent {
    /// acceptDataLoss: promote a node that may be missing acknowledged writes. recovery: recover a
    /// view object that was lost or restored from a backup, or continue the history of another
    /// site.
    pub kind: ConsentKind,
    /// The epoch that the approval is valid for.
    #[schemars(range(min = 1))]
    pub epoch: i64,
    /// Who approved the change.
    #[schemars(length(min = 1, max = 256))]
    pub by: String,
    /// The reason for the approval.
    #[schemars(length(min = 1, max = 1024))]
    pub why: String,
    /// Description of the writes that may be lost, as far as known.
    #[schemars(length(min = 1, max = 1024))]
    pub may_lose: String,
}

/// What an approval permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ConsentKind {
    /// Promote a node that may be missing acknowledged writes. It becomes the only member of the
    /// complete set.
    AcceptDataLoss,
    /// Recover a view object that was lost or restored from a backup (V10).
    Recovery,
}

/// A `StandbyView` spec that cannot be converted to a [`View`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The epoch is not positive.
    #[error("spec.epoch must be 1 or more, was {given}")]
    Epoch {
        /// The rejected value.
        given: i64,
    },
    /// A node ID is malformed.
    #[error("spec.{field}: {source}")]
    Node {
        /// The field that contains it.
        field: &'static str,
        /// The parse error.
        source: standby_core::ParseNodeIdError,
    },
}

/// Why a change to the recorded view is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The old or the new spec is malformed.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The change violates a rule of [`View`].
    #[error(transparent)]
    View(#[from] ViewError),
    /// The content changed without a new epoch.
    #[error("a recorded view is immutable: use the next epoch")]
    Recorded,
    /// The approval is for a different epoch.
    #[error("consent.epoch must equal epoch: must be {must}, was {given}")]
    ConsentEpoch {
        /// The epoch of the view.
        must: i64,
        /// The epoch of the approval.
        given: i64,
    },
    /// A recovered view could acknowledge writes.
    #[error("a recovered view must first be recorded with no synchronous node and not alone (V10)")]
    RecoveryNotBare,
    /// A promotion with data loss left other nodes in the complete set.
    #[error("after a promotion with data loss, complete must contain only the new primary")]
    LossNotExact,
    /// A closing view could acknowledge writes.
    #[error("a closing view must have no synchronous node and not be alone")]
    ClosedNotBare,
    /// A closing view was followed without an approval.
    #[error("the recorded view is closed because another site took over")]
    Closed,
}

impl From<&View> for StandbyViewSpec {
    fn from(view: &View) -> Self {
        let names = |nodes: &std::collections::BTreeSet<NodeId>| {
            nodes.iter().map(ToString::to_string).collect()
        };
        Self {
            cluster_id: view.cluster_id.0.clone(),
            epoch: i64::try_from(view.epoch.0)
                .expect("epochs grow by one per change and stay far below 2^63"),
            primary: view.primary.to_string(),
            run: view.run.clone(),
            synchronous: names(&view.synchronous),
            alone: view.alone,
            complete: names(&view.complete),
            consent: None,
            closed: None,
        }
    }
}

impl TryFrom<&StandbyViewSpec> for View {
    type Error = SpecError;

    fn try_from(spec: &StandbyViewSpec) -> Result<Self, SpecError> {
        let node = |field: &'static str, text: &String| {
            text.parse::<NodeId>()
                .map_err(|source| SpecError::Node { field, source })
        };
        let epoch = match u64::try_from(spec.epoch) {
            Ok(epoch) if epoch > 0 => Epoch(epoch),
            _ => return Err(SpecError::Epoch { given: spec.epoch }),
        };
        Ok(Self {
            cluster_id: ClusterId(spec.cluster_id.clone()),
            epoch,
            primary: node("primary", &spec.primary)?,
            run: spec.run.clone(),
            synchronous: spec
                .synchronous
                .iter()
                .map(|text| node("synchronous", text))
                .collect::<Result<_, _>>()?,
            alone: spec.alone,
            complete: spec
                .complete
                .iter()
                .map(|text| node("complete", text))
                .collect::<Result<_, _>>()?,
            loss: None,
        })
    }
}

impl StandbyViewSpec {
    /// Attaches an approval to this view.
    #[must_use]
    pub fn with_consent(mut self, consent: Consent) -> Self {
        self.consent = Some(consent);
        self
    }
}

/// Checks whether the API server would accept `new` as an update of `old`, or as a creation if
/// `old` is `None`. Applies the rules of [`View`], minus those that an approval waives.
pub fn check_change(
    old: Option<&StandbyViewSpec>,
    new: &StandbyViewSpec,
) -> Result<(), ChangeError> {
    let next = View::try_from(new)?;
    next.check()?;
    let kind = match &new.consent {
        Some(consent) if consent.epoch != new.epoch => {
            return Err(ChangeError::ConsentEpoch {
                must: new.epoch,
                given: consent.epoch,
            });
        }
        consent => consent.as_ref().map(|consent| consent.kind),
    };
    if kind == Some(ConsentKind::Recovery) && next.can_acknowledge() {
        return Err(ChangeError::RecoveryNotBare);
    }
    if new.closed.is_some() && next.can_acknowledge() {
        return Err(ChangeError::ClosedNotBare);
    }
    let Some(old) = old else {
        return match kind {
            Some(ConsentKind::Recovery) => Ok(()),
            // A backup tool recreates a recorded view. The operator treats it like any view that
            // may be stale (V10).
            _ if new.epoch > 1 && !new.run.is_empty() => Ok(()),
            _ => Ok(next.check_first()?),
        };
    };
    let current = View::try_from(old)?;
    if next.cluster_id != current.cluster_id {
        return Err(ViewError::ClusterChanged {
            is: current.cluster_id,
            given: next.cluster_id,
        }
        .into());
    }
    if next.epoch == current.epoch {
        let same = next == current && new.consent == old.consent && new.closed == old.closed;
        return if same {
            Ok(())
        } else {
            Err(ChangeError::Recorded)
        };
    }
    match kind {
        Some(ConsentKind::Recovery) if next.epoch > current.epoch => Ok(()),
        _ if old.closed.is_some() => Err(ChangeError::Closed),
        Some(ConsentKind::AcceptDataLoss) if !current.complete.contains(&next.primary) => {
            check_forced_promotion(&current, &next)
        }
        _ => Ok(current.check_successor(&next).map(|_| ())?),
    }
}

/// Checks the rules that still apply when a node outside the complete set is promoted with an
/// approval.
fn check_forced_promotion(current: &View, next: &View) -> Result<(), ChangeError> {
    if next.epoch != current.epoch.next() {
        return Err(ViewError::EpochNotNext {
            must: current.epoch.next(),
            given: next.epoch,
        }
        .into());
    }
    if next.can_acknowledge() {
        return Err(ViewError::NewPrimaryNotBare.into());
    }
    if next.complete.len() != 1 {
        return Err(ChangeError::LossNotExact);
    }
    Ok(())
}
