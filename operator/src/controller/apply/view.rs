//! Reads the recorded view live, never from a cache, and writes it with compare-and-swap.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, PostParams};
use standby_api::{ConsentKind, DataLoss, StandbyView, StandbyViewSpec};
use standby_core::{View, ViewChange};
use standby_operator_core::observe::Recorded;
use standby_operator_core::plan::{Precondition, check_record};
use standby_operator_core::resources::view::{losses, merge_losses, set_losses, view as build};
use standby_operator_core::spec::validate::ValidatedCluster;

use super::StepError;
use crate::context::{Context, Key};
use crate::k8s::call::{CallPolicy, FAILOVER, call_api, call_hedged};

/// The schema's maximum length for the description of a data loss.
const MAY_LOSE_LENGTH_MAX: usize = 1_000;

/// Reads the live object.
async fn live(
    context: &Context,
    key: &Key,
    policy: CallPolicy,
) -> Result<Option<StandbyView>, StepError> {
    let views: Api<StandbyView> = Api::namespaced(context.client.clone(), &key.namespace);
    Ok(call_hedged(policy, "read the StandbyView", || views.get_opt(&key.name)).await?)
}

fn parse(key: &Key, spec: &StandbyViewSpec) -> Result<View, StepError> {
    View::try_from(spec).map_err(|source| StepError::View {
        name: key.name.clone(),
        source,
    })
}

/// The view object as last read or written, including its `resourceVersion`. Writing against it
/// saves a read on the failover path. This is safe because the API server rejects the write if the
/// object has changed.
#[derive(Default)]
pub struct Held {
    object: Option<StandbyView>,
    /// All approved data losses, from the view's annotation.
    losses: Vec<DataLoss>,
}

impl Held {
    /// All approved data losses that the view object lists.
    #[must_use]
    pub fn losses(&self) -> &[DataLoss] {
        &self.losses
    }

    fn take(&mut self, key: &Key, object: Option<StandbyView>) -> Result<(), StepError> {
        if let Some(object) = &object {
            let losses = losses(object).map_err(|source| StepError::Losses {
                name: key.name.clone(),
                source,
            })?;
            self.losses = merge_losses(&losses, &self.losses);
            // Also keep a loss that an administrator approved by editing the view directly.
            self.losses = merge_losses(&self.losses, by_hand(object).as_slice());
        }
        self.object = object;
        Ok(())
    }
}

/// The data loss described by the view's own `consent` field.
fn by_hand(object: &StandbyView) -> Option<DataLoss> {
    let spec = &object.spec;
    let consent = spec.consent.as_ref()?;
    let primary = spec.primary.split('/').next().unwrap_or_default();
    (consent.kind == ConsentKind::AcceptDataLoss).then(|| DataLoss {
        epoch: consent.epoch,
        node: primary.to_owned(),
        from: 0,
        loses_up_to: None,
        by: consent.by.clone(),
        why: format!("{}; may lose {}", consent.why, consent.may_lose)
            .chars()
            .take(MAY_LOSE_LENGTH_MAX)
            .collect(),
        time: Time(Timestamp::now()),
    })
}

/// Reads the recorded view live.
pub async fn read(
    context: &Context,
    key: &Key,
    held: &mut Held,
    policy: CallPolicy,
) -> Result<Recorded, StepError> {
    held.object = None;
    held.take(key, live(context, key, policy).await?)?;
    Ok(match &held.object {
        Some(object) => Recorded::View(parse(key, &object.spec)?),
        None => Recorded::Absent,
    })
}

/// Records `next` if the recorded view is exactly `precondition`, and returns the view as stored: the API
/// server drops fields that its CRD does not know. The losses in `known`, and any new one, are
/// written to the view's annotation.
///
/// # Errors
/// [`StepError::Superseded`] if a different view is recorded. The caller must read it and plan
/// again.
pub async fn record(
    context: &Context,
    key: &Key,
    cluster: &ValidatedCluster,
    held: &mut Held,
    planned: (&View, &Precondition),
    known: &[DataLoss],
) -> Result<(ViewChange, View), StepError> {
    let (next, precondition) = planned;
    let object = match held.object.take() {
        Some(object) => Some(object),
        None => live(context, key, FAILOVER).await?,
    };
    let recorded = object
        .as_ref()
        .map(|object| parse(key, &object.spec))
        .transpose()?;
    if !precondition.holds(recorded.as_ref()) {
        return Err(StepError::Superseded);
    }
    let change = check_record(precondition, next)?;
    if let (Precondition::View(_), Some(recorded)) = (precondition, &recorded) {
        // Check against the stored view, not the planner's copy, because a violation would lose
        // acknowledged writes.
        let checked = recorded.check_successor(next);
        assert!(
            checked.is_ok(),
            "about to record a view that breaks a rule: {checked:?}"
        );
    }
    let losses = merge_losses(known, precondition.loss().map_or(&[], std::slice::from_ref));
    let mut made = build(cluster, next, precondition.approval(next));
    set_losses(&mut made, &losses);
    let written = write(context, key, made, object).await?;
    let recorded = parse(key, &written.spec)?;
    held.take(key, Some(written))?;
    Ok((change, recorded))
}

async fn write(
    context: &Context,
    key: &Key,
    made: StandbyView,
    object: Option<StandbyView>,
) -> Result<StandbyView, StepError> {
    let views: Api<StandbyView> = Api::namespaced(context.client.clone(), &key.namespace);
    let params = PostParams {
        field_manager: Some(crate::k8s::call::MANAGER.into()),
        dry_run: false,
    };
    let written = if let Some(mut object) = object {
        // Keeping the live object's resourceVersion makes this a compare-and-swap.
        object.spec = made.spec;
        for (name, value) in made.metadata.annotations.into_iter().flatten() {
            object
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(name, value);
        }
        // Adopt a view that was orphaned by an earlier cluster with this name.
        object.metadata.owner_references = made.metadata.owner_references;
        let finalizers = object.metadata.finalizers.get_or_insert_default();
        for finalizer in made.metadata.finalizers.into_iter().flatten() {
            if !finalizers.contains(&finalizer) {
                finalizers.push(finalizer);
            }
        }
        let call = || views.replace(&key.name, &params, &object);
        call_hedged(FAILOVER, "record the view", call).await
    } else {
        call_api(
            FAILOVER,
            "record the first view",
            views.create(&params, &made),
        )
        .await
    };
    match written {
        Ok(object) => Ok(object),
        Err(error) if error.is_conflict() || error.is_not_found() => Err(StepError::Superseded),
        Err(error) => Err(error.into()),
    }
}
