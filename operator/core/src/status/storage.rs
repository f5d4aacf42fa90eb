//! The conditions `Importing` and `StorageWarning`.

use standby_api::reasons::ConditionReason as Reason;

use super::inputs::Inputs;
use super::problem::Aspect::{Import, Storage};
use super::problem::Problem;

pub(super) fn import(inputs: Inputs<'_>) -> Option<Problem> {
    // An import survives a failover, so the last known state stands while no primary reports.
    let is_importing = match inputs.observation.live_primary() {
        Some(primary) => primary.storage.importing,
        None => Import.condition(inputs.previous?).is_some(),
    };
    let message = "an import has not finished, and commits and packs are refused until it has";
    let remedy =
        "if it was interrupted, run it again, or abandon it with `kubectl standby end-import`";
    is_importing.then(|| {
        Import
            .problem(Reason::ImportInProgress, message)
            .with_remedy(remedy)
    })
}

/// The warnings, the most urgent first.
pub(super) fn warnings(inputs: Inputs<'_>) -> Vec<Problem> {
    let observation = inputs.observation;
    let mut warnings = Vec::new();
    let reports = observation.last_reports();
    let low = reports.filter(|report| report.storage.inodes_low);
    let low: Vec<&str> = low.map(|report| report.node.name.as_str()).collect();
    if !low.is_empty() {
        let message = format!(
            "few inodes are left on {}, and a primary in that state refuses new blobs: raise \
             spec.storage.size, or delete blobs and pack",
            low.join(", ")
        );
        warnings.push(Storage.problem(Reason::InodesLow, message));
    }
    warnings.extend(inputs.planned(Storage));
    warnings.extend(observation.all_nodes().filter_map(|(name, facts)| {
        let why = facts.scrub()?.failure.as_ref()?;
        let message = format!("{name} cannot verify its data: {why}");
        Some(Storage.problem(Reason::ScrubFailing, message))
    }));
    let Some(primary) = observation.live_primary() else {
        return warnings;
    };
    if let Some(why) = &primary.storage.pack_failure {
        let message = format!("the last pack failed: {why}");
        warnings.push(Storage.problem(Reason::PackFailed, message));
    }
    if let seconds @ 1.. = primary.storage.tid_ahead_seconds {
        let message = format!(
            "the last transaction ID is {seconds} s ahead of the clock of {}: check the hosts' clocks",
            primary.node.name
        );
        warnings.push(Storage.problem(Reason::TransactionsInFuture, message));
    }
    warnings
}
