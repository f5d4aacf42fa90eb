//! The `StandbyView` object, which holds the recorded view, the history of data losses and the
//! format level.

use standby_api::{Closed, Consent, DataLoss, StandbyView, StandbyViewSpec, names};
use standby_core::{Epoch, Index, Loss, Position, View};

use super::meta;
use crate::limits;
use crate::spec::sites::Closure;
use crate::spec::validate::ValidatedCluster;

/// Builds a cluster's `StandbyView`. It is created once; later changes replace only its spec, by
/// compare-and-swap on the resource version. The finalizer protects it while the cluster exists,
/// because it is the only record of which nodes hold every acknowledged write.
#[must_use]
pub fn view(cluster: &ValidatedCluster, view: &View, approval: Option<Consent>) -> StandbyView {
    let mut spec = StandbyViewSpec::from(view);
    spec.consent = approval;
    let mut metadata = meta::owned(cluster, cluster.name.clone(), meta::labels(cluster));
    metadata.finalizers = Some(vec![names::FINALIZER_VIEW.to_owned()]);
    StandbyView { metadata, spec }
}

/// Whether a deleted cluster of this name has released `object`, which now only awaits garbage
/// collection. A view of the cluster's own history never counts, whatever its owner.
pub(crate) fn is_left_over(cluster: &ValidatedCluster, object: &StandbyView) -> bool {
    let mut owners = object.metadata.owner_references.iter().flatten();
    let mut finalizers = object.metadata.finalizers.iter().flatten();
    object.spec.cluster_id != cluster.id.0
        && owners.any(|owner| owner.controller == Some(true) && owner.uid != cluster.uid)
        && finalizers.all(|finalizer| finalizer != names::FINALIZER_VIEW)
}

/// Whether `object` was created for this resource, and not merely adopted by it.
pub(crate) fn was_recorded_for(cluster: &ValidatedCluster, object: &StandbyView) -> bool {
    let mut owners = object.metadata.owner_references.iter().flatten();
    let annotations = object.metadata.annotations.as_ref();
    owners.any(|owner| owner.uid == cluster.uid)
        && annotations.is_none_or(|all| !all.contains_key(names::ANNOTATION_ADOPTED))
}

/// Marks the view as the one that closes the site.
pub fn set_closure(object: &mut StandbyView, closure: &Closure) {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    object.spec.closed = Some(Closed {
        site: closure.site.clone(),
        superseded_by: closure.superseded_by.map(|epoch| signed(epoch.0)),
        last_epoch: signed(closure.last.epoch.0),
        last_index: signed(closure.last.index.0),
    });
}

/// Reads what [`set_closure`] wrote. `view` is the object's view.
#[must_use]
pub fn closure(object: &StandbyView, view: &View) -> Option<Closure> {
    let closed = object.spec.closed.as_ref()?;
    let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
    Some(Closure {
        view: view.clone(),
        site: closed.site.clone(),
        superseded_by: closed.superseded_by.map(|epoch| Epoch(unsigned(epoch))),
        last: Position::new(
            Epoch(unsigned(closed.last_epoch)),
            Index(unsigned(closed.last_index)),
        ),
    })
}

/// Reads the approved data losses from the view's annotation. A malformed annotation is an error,
/// because a loss must not be forgotten silently.
pub fn losses(object: &StandbyView) -> Result<Vec<DataLoss>, serde_json::Error> {
    let annotations = object.metadata.annotations.as_ref();
    annotations
        .and_then(|annotations| annotations.get(names::ANNOTATION_LOSSES))
        .map_or(Ok(Vec::new()), |text| serde_json::from_str(text))
}

/// Stores the approved data losses in the view's annotation, so that both are written in one
/// update.
pub fn set_losses(object: &mut StandbyView, losses: &[DataLoss]) {
    if losses.is_empty() {
        return;
    }
    let text = serde_json::json!(losses).to_string();
    let annotations = object.metadata.annotations.get_or_insert_default();
    annotations.insert(names::ANNOTATION_LOSSES.to_owned(), text);
}

/// Reads the format level from the view's annotation, or zero. A malformed one counts as absent rather than
/// block a failover, since nodes report the level that they have stored.
#[must_use]
pub fn level(object: &StandbyView) -> u32 {
    let annotations = object.metadata.annotations.as_ref();
    let text = annotations.and_then(|annotations| annotations.get(names::ANNOTATION_LEVEL));
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Raises the format level in the view's annotation to at least `at_least`.
pub fn raise_level(object: &mut StandbyView, at_least: u32) {
    if at_least > level(object) {
        let annotations = object.metadata.annotations.get_or_insert_default();
        annotations.insert(names::ANNOTATION_LEVEL.to_owned(), at_least.to_string());
    }
}

/// Merges two lists of losses, oldest first. If both have an entry for an epoch, `first` wins.
#[must_use]
pub fn merge_losses(first: &[DataLoss], second: &[DataLoss]) -> Vec<DataLoss> {
    let mut losses = first.to_vec();
    for loss in second {
        if !losses.iter().any(|known| known.epoch == loss.epoch) {
            losses.push(loss.clone());
        }
    }
    losses.sort_by_key(|loss| loss.epoch);
    losses
}

/// Summarizes the losses for nodes: the last epoch that began with a loss, and an upper bound on
/// the length of any discarded history.
#[must_use]
pub fn loss_summary(losses: &[DataLoss]) -> Option<Loss> {
    let epoch = losses.iter().map(|loss| loss.epoch).max()?;
    let number = |number: i64| u64::try_from(number).unwrap_or_default();
    let up_to = |loss: &DataLoss| number(loss.loses_up_to.unwrap_or_default());
    let known_bounds = losses.iter().map(up_to);
    Some(Loss {
        epoch: Epoch(number(epoch)),
        total: known_bounds.fold(0, |total, up_to| {
            total
                .saturating_add(up_to)
                .saturating_add(limits::UNREPORTED_ENTRIES_MAX)
        }),
    })
}
