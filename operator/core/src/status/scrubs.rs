//! `status.scrubs`, and the outcome of a requested scrub.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::orders::short;
use standby_api::{OrderOutcome, ScrubStatus, names};

use super::fields::truncate_text;
use super::inputs::Inputs;
use super::requests::stored_row;
use crate::model::{NodeFacts, ScrubReport, saturating_i64};
use crate::plan::RequestVerdict;
use crate::rules::damage;

fn percent(scrub: &ScrubReport) -> Option<u64> {
    let pass = scrub.pass.as_ref()?;
    Some((pass.verified_bytes.saturating_mul(100) / pass.total_bytes.max(1)).min(99))
}

pub(super) fn rows(inputs: Inputs<'_>) -> Vec<ScrubStatus> {
    let nodes = inputs.observation.cluster.specified_nodes();
    let rows = nodes.filter_map(|name| row(inputs, name));
    rows.take(names::SCRUB_ROWS_MAX).collect()
}

/// A node that does not report keeps its row, and findings are kept after the rebuild.
fn row(inputs: Inputs<'_>, name: &str) -> Option<ScrubStatus> {
    let mut previous = inputs
        .previous
        .into_iter()
        .flat_map(|status| &status.scrubs);
    let mut row = previous
        .find(|row| row.name == name)
        .cloned()
        .unwrap_or_default();
    let facts = inputs.observation.any_node(name);
    let scrub = facts.and_then(NodeFacts::scrub);
    row.progress_percent = scrub.and_then(percent).map(saturating_i64);
    if let Some(scrub) = scrub {
        // The API server stores whole seconds.
        let clean = scrub.last_clean.map(Timestamp::as_second);
        row.last_clean_time = clean
            .and_then(|seconds| Timestamp::from_second(seconds).ok())
            .map(Time);
        let was_damaged = std::mem::replace(&mut row.damaged, !scrub.findings.is_empty());
        if row.damaged {
            let findings = damage::findings(scrub).take(names::FINDINGS_MAX);
            row.findings = findings.map(|finding| truncate_text(&finding)).collect();
        }
        if row.damaged && !was_damaged {
            row.last_damage_time = Some(Time(inputs.moment.wall));
        }
    } else if facts.is_none_or(|facts| facts.pvc.is_none() || facts.report.is_some()) {
        (row.damaged, row.last_clean_time) = (false, None);
    }
    (row != ScrubStatus::default()).then(|| {
        name.clone_into(&mut row.name);
        row
    })
}

/// The state of the requested scrub, until it has an outcome. It fails if it found damage, even if
/// the node has been rebuilt by then, or if a node could not be verified.
pub(super) fn verdict(inputs: Inputs<'_>, rows: &[ScrubStatus]) -> Option<RequestVerdict> {
    let observation = inputs.observation;
    let name = short(names::ANNOTATION_SCRUB);
    let value = observation.cluster.requests.scrub.as_ref()?;
    let accepted = match stored_row(inputs.previous, name, value) {
        Some(row) if row.outcome != OrderOutcome::Accepted => return None,
        row => row.map(|row| &row.time),
    };
    let is_new =
        |row: &ScrubStatus| accepted.is_some() && row.last_damage_time.as_ref() >= accepted;
    let mut problems: Vec<String> = rows
        .iter()
        .filter(|row| row.damaged || is_new(row))
        .map(|row| format!("found damage on {} ({})", row.name, row.findings.join(", ")))
        .collect();
    let mut nodes = 0;
    let mut remaining = 0;
    let mut pending = Vec::new();
    for node in observation.cluster.specified_nodes() {
        nodes += 1;
        let facts = observation
            .any_node(node)
            .filter(|facts| facts.report.is_some());
        match facts.map(NodeFacts::scrub) {
            Some(Some(scrub)) if scrub.has_answered(value) => {}
            Some(None) => problems.push(format!("{node} runs an image that cannot scrub")),
            Some(Some(ScrubReport {
                failure: Some(why), ..
            })) => {
                problems.push(format!("{node} cannot verify its data: {why}"));
            }
            scrub => {
                remaining += 100 - scrub.flatten().and_then(percent).unwrap_or(0);
                pending.push(match facts.and_then(NodeFacts::live) {
                    Some(_) => node.clone(),
                    None => format!("{node} (unreachable)"),
                });
            }
        }
    }
    let (outcome, reason) = if observation.cluster.hibernated {
        (
            OrderOutcome::Refused,
            "the cluster is hibernated".to_owned(),
        )
    } else if !pending.is_empty() {
        let done = 100 - remaining.div_ceil(nodes);
        let pending = pending.join(", ");
        problems.insert(0, format!("{done} % verified, waiting for {pending}"));
        (OrderOutcome::Accepted, problems.join("; "))
    } else if problems.is_empty() {
        (
            OrderOutcome::Done,
            format!("{nodes} of {nodes} copies are intact"),
        )
    } else {
        (OrderOutcome::Refused, problems.join("; "))
    };
    Some(RequestVerdict {
        name: name.to_owned(),
        value: value.clone(),
        outcome,
        reason,
    })
}
