//! Checks that the runbook's section of each critical alert has a command, and that the status
//! reference has an action for every reason that can raise it.
//!
//! The alert rules say which condition is critical, and which of its reasons are exempt. The
//! function `conditions_of` says which conditions report a problem with each reason. It matches every
//! variant, so a new reason fails to compile until it is classified there.

use serde_json::Value;
use standby_api::names::{
    CONDITION_AVAILABLE as AVAILABLE, CONDITION_DATA_DAMAGED as DATA_DAMAGED,
    CONDITION_IMPORTING as IMPORTING, CONDITION_READY as READY, CONDITION_SAFE as SAFE,
    CONDITION_SLOW_NODES as SLOW_NODES, CONDITION_STALLED as STALLED,
    CONDITION_STORAGE_WARNING as STORAGE_WARNING,
};
use standby_api::reasons::{BackupReason, ConditionReason, Phase, SiteReason};
use standby_operator_core::model::PhaseExt;

const RULES: &str = include_str!("../../../../charts/standby/files/alerts.yaml");
const RUNBOOK: &str = include_str!("../../../../docs/runbook.md");
const STATUS: &str = include_str!("../../../../docs/reference/status.md");

/// The conditions that report a problem with `reason`, apart from `Ready` repeating another's.
fn conditions_of(reason: ConditionReason) -> &'static [&'static str] {
    use ConditionReason as Reason;
    match reason {
        Reason::Phase(phase) if phase.is_stalled() => &[AVAILABLE, STALLED],
        // `Available` names the phase, whichever it is, while the primary does not serve.
        Reason::Phase(_) | Reason::DiskHung | Reason::PrimaryUnreachableFromOperator => {
            &[AVAILABLE]
        }
        Reason::NoSynchronousNode
        | Reason::DiskFull
        | Reason::QuotaReached
        | Reason::PrimaryStateUnknown
        | Reason::MemoryFull
        | Reason::CertificateExpired
        | Reason::ObjectRefused => &[AVAILABLE, STALLED],
        Reason::SynchronousNodeFailed => &[AVAILABLE, SAFE],
        Reason::PrimaryMissingCommitted => &[SAFE, STALLED],
        Reason::Unschedulable
        | Reason::NotAdopted
        | Reason::Invalid
        | Reason::UnsupportedImage
        | Reason::InterfaceMismatch
        | Reason::RolledBack
        | Reason::FinalizerPending
        | Reason::SiteLinkBroken => &[STALLED],
        Reason::NoCandidate | Reason::Degraded | Reason::SingleHost | Reason::DataDamaged => {
            &[SAFE]
        }
        Reason::NodesNotHealthy => &[READY, STALLED],
        Reason::Paused | Reason::TooFewStandbys | Reason::UsersNotApplied | Reason::AwaitingUserSecrets => &[READY],
        Reason::ClusterIsReady
        | Reason::AcceptsWrites
        | Reason::CanFailOver
        | Reason::RollingUpdate
        | Reason::Steady
        | Reason::Progressing
        | Reason::ServesReads
        | Reason::ReplacingVolumes
        | Reason::SingleZone
        // `reasons_of` lists those of other conditions by itself.
        | Reason::BackupReason(_)
        | Reason::GroupReason(_)
        | Reason::RelayReason(_)
        | Reason::SiteReason(_) => &[],
        Reason::Repairing | Reason::RepairBlocked | Reason::HashMismatch => &[DATA_DAMAGED],
        Reason::InternalError => &[AVAILABLE, SAFE, STALLED],
        Reason::WritesDelayed | Reason::ReplicaSlow | Reason::ReadsDelayed => &[SLOW_NODES],
        Reason::ImportInProgress => &[IMPORTING],
        Reason::InodesLow
        | Reason::PackFailed
        | Reason::TransactionsInFuture
        | Reason::CannotExpand
        | Reason::ScrubFailing
        | Reason::DisruptionTolerated => &[STORAGE_WARNING],
        Reason::VolumeReplacementBlocked => &[STORAGE_WARNING, STALLED],
    }
}

/// The reasons with which `condition` reports a problem.
fn reasons_of(condition: &str) -> Vec<&'static str> {
    let mut all: Vec<(&str, &[&str])> = vec![
        (BackupReason::Mirroring.as_str(), &[AVAILABLE]),
        (BackupReason::RestoreFailed.as_str(), &[STALLED]),
    ];
    let phases = Phase::ALL.map(ConditionReason::Phase);
    for reason in ConditionReason::ALL.into_iter().chain(phases) {
        all.push((reason.as_str(), conditions_of(reason)));
    }
    // `SiteLinkBroken` stands for each of these.
    for reason in SiteReason::ALL
        .iter()
        .filter(|reason| reason.needs_intervention())
    {
        all.push((reason.as_str(), &[STALLED]));
    }
    all.retain(|(_, conditions)| conditions.contains(&condition));
    all.into_iter().map(|(reason, _)| reason).collect()
}

/// The alternatives in a label matcher that starts with `start`, such as `reason!~`.
fn matched<'a>(expression: &'a str, start: &str) -> Vec<&'a str> {
    let after_quote = expression.split_once(&format!("{start}\""));
    let value = after_quote.and_then(|(_, rest)| rest.split('"').next());
    value.map_or(Vec::new(), |value| value.split('|').collect())
}

/// The reasons that raise the alert with this expression.
fn reasons_behind(expression: &str) -> Vec<&'static str> {
    let conditions = [
        matched(expression, "condition="),
        matched(expression, "condition=~"),
    ];
    let exempt = [
        matched(expression, "reason!="),
        matched(expression, "reason!~"),
    ]
    .concat();
    let mut reasons = Vec::new();
    for condition in conditions.concat() {
        assert!(
            [AVAILABLE, STALLED, DATA_DAMAGED].contains(&condition),
            "add all reasons of {condition} to `reasons_of`"
        );
        reasons.extend(reasons_of(condition));
    }
    reasons.retain(|reason| !exempt.contains(reason));
    reasons
}

/// The text below an alert's heading. Headings in a row share the text that follows them.
fn section(alert: &str) -> Vec<&'static str> {
    let heading = format!("### {alert}");
    let lines = RUNBOOK.lines().skip_while(|line| *line != heading);
    let text = lines.skip_while(|line| line.is_empty() || line.starts_with("### "));
    text.take_while(|line| !line.starts_with("##")).collect()
}

/// Whether a table row names `reason` in its first cell, and has a sentence without a link in its
/// last one.
fn is_action_for(reason: &str, row: &str) -> bool {
    let cells: Vec<&str> = row.split_terminator('|').map(str::trim).collect();
    let ["", reasons, .., action] = cells[..] else {
        return false;
    };
    let stands_alone = |sentence: &str| {
        !sentence.is_empty() && !sentence.contains("](") && !sentence.starts_with("See ")
    };
    reasons.contains(&format!("`{reason}`")) && action.split(". ").any(stands_alone)
}

#[test]
fn every_reason_behind_a_critical_alert_has_an_action() {
    let file: Value = serde_yaml::from_str(RULES).unwrap();
    let groups = file["groups"].as_array().unwrap().iter();
    let rules = groups.flat_map(|group| group["rules"].as_array().unwrap());
    let mut checked = 0;
    for rule in rules.filter(|rule| rule["labels"]["severity"] == "critical") {
        let alert = rule["alert"].as_str().unwrap();
        let section = section(alert);
        let has_command = section.iter().any(|line| line.contains("kubectl "));
        assert!(has_command, "the section {alert} has no command");
        let mut reasons = reasons_behind(rule["expr"].as_str().unwrap());
        checked += reasons.len();
        reasons.retain(|reason| !STATUS.lines().any(|row| is_action_for(reason, row)));
        assert!(reasons.is_empty(), "{alert} has no action for {reasons:?}");
    }
    assert!(checked > 50, "the rules yielded only {checked} reasons");
}

#[test]
fn a_link_alone_is_no_action() {
    let is_action = |cell| is_action_for("NoRoom", &format!("| `Invalid`, `NoRoom` | {cell} |"));
    assert!(is_action(
        "Add a host. See [scaling](operations.md#scaling)."
    ));
    assert!(!is_action("[Add a host](operations.md#scaling)."));
    assert!(!is_action("See above."));
    assert!(!is_action(""));
    assert!(!is_action_for("NoRoom", "| `Invalid` | Fix `NoRoom`. |"));
}
