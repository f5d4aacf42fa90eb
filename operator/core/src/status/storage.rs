//! The conditions `Importing` and `StorageWarning`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use standby_api::names::{CONDITION_IMPORTING, CONDITION_STORAGE_WARNING};
use standby_api::reasons::ConditionReason as Reason;

use super::condition_builder::build_condition;
use super::inputs::Inputs;

/// Those of the two conditions that apply.
pub(super) fn conditions(inputs: Inputs<'_>) -> impl Iterator<Item = Condition> {
    let holds = |kind, reason: Reason, message: &str| {
        build_condition(inputs, kind, "True", reason.as_str(), message)
    };
    let importing = is_importing(inputs).then(|| {
        let message = "an import has not finished, and commits and packs are refused until it has; \
                       if it was interrupted, run it again, or abandon it with `kubectl standby \
                       end-import`";
        holds(CONDITION_IMPORTING, Reason::ImportInProgress, message)
    });
    let (reasons, messages): (Vec<_>, Vec<_>) = warnings(inputs).into_iter().unzip();
    let warning = reasons
        .first()
        .map(|reason| holds(CONDITION_STORAGE_WARNING, *reason, &messages.join("; ")));
    importing.into_iter().chain(warning)
}

/// An import survives a failover, so the last known state stands while no primary reports.
pub(super) fn is_importing(inputs: Inputs<'_>) -> bool {
    let mut previous = inputs
        .previous
        .into_iter()
        .flat_map(|status| &status.conditions);
    match inputs.observation.live_primary() {
        Some(primary) => primary.storage.importing,
        None => previous.any(|condition| condition.type_ == CONDITION_IMPORTING),
    }
}

/// The warnings, the most urgent first.
pub(super) fn warnings(inputs: Inputs<'_>) -> Vec<(Reason, String)> {
    let observation = inputs.observation;
    let mut warnings = Vec::new();
    let reports = observation
        .nodes
        .values()
        .filter_map(|facts| facts.report.as_ref());
    let low = reports.filter(|report| report.storage.inodes_low);
    let low: Vec<&str> = low.map(|report| report.node.name.as_str()).collect();
    if !low.is_empty() {
        let message = format!(
            "few inodes are left on {}, and a primary in that state refuses new blobs: raise \
             spec.storage.size, or delete blobs and pack",
            low.join(", ")
        );
        warnings.push((Reason::InodesLow, message));
    }
    warnings.extend_from_slice(&inputs.plan.storage.warnings);
    warnings.extend(observation.all_nodes().filter_map(|(name, facts)| {
        let why = facts.scrub()?.failure.as_ref()?;
        Some((
            Reason::ScrubFailing,
            format!("{name} cannot verify its data: {why}"),
        ))
    }));
    let Some(primary) = observation.live_primary() else {
        return warnings;
    };
    if let Some(why) = &primary.storage.pack_failure {
        warnings.push((Reason::PackFailed, format!("the last pack failed: {why}")));
    }
    if let seconds @ 1.. = primary.storage.tid_ahead_seconds {
        let message = format!(
            "the last transaction ID is {seconds} s ahead of the clock of {}: check the hosts' clocks",
            primary.node.name
        );
        warnings.push((Reason::TransactionsInFuture, message));
    }
    warnings
}
