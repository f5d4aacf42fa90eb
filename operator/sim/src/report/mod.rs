//! Statistics of one or more runs, and a hash of the events for checking determinism.

mod fault_kind;

use std::collections::BTreeMap;

use standby_api::reasons::Phase;
use standby_operator_core::model::Action;

pub use fault_kind::FaultKind;

/// The transitions out of `phase` that a long run must reach, apart from those that a fault causes.
/// `None` if the phase needs a second cluster, which is not simulated.
fn required_exits(phase: Phase) -> Option<&'static [Phase]> {
    #[allow(clippy::enum_glob_use, reason = "a table of phases")]
    use Phase::*;

    #[allow(clippy::match_same_arms, reason = "one row for each phase")]
    Some(match phase {
        ViewUnknown => &[AwaitingNodes, Adopting],
        AwaitingNodes => &[FirstView, RecoveryBlocked],
        FirstView | Recovering => &[Adopting],
        RecoveryBlocked => &[Recovering],
        Adopting => &[Establishing, Healthy, Alone, FailingOver],
        Establishing => &[Adopting],
        Healthy => &[ReplacingSynchronous],
        Alone => &[Adopting],
        ReplacingSynchronous => &[Adopting, Healthy],
        DroppingPendingStandby => &[Adopting],
        PreparingSwitchover => &[Adopting, DroppingPendingStandby, Healthy],
        SwitchingOver => &[Adopting, PrimaryFenced, ReplacingSynchronous],
        PrimaryFenced => &[SwitchingOver, FailingOver],
        Suspected => &[Healthy, FailingOver],
        Confirming => &[FailingOver, Recovering],
        FailoverThrottled => &[FailingOver, Healthy],
        FailingOver => &[Adopting],
        Starting => &[FailingOver, FailoverBlocked],
        FailoverBlocked => &[FailingOver],
        AwaitingManualFailover => &[FailingOver, Healthy],
        Hibernating => &[Hibernated, Starting],
        Hibernated => &[Starting, AwaitingNodes],
        Deleting => &[],
        Surveying | StartBlocked | Replica | Demoting | PromotingSite | Superseded => return None,
    })
}

/// The phases and phase transitions that were reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// How often each phase was entered.
    pub phases: BTreeMap<Phase, u64>,
    /// How often an operator went directly from one phase to another.
    pub transitions: BTreeMap<(Phase, Phase), u64>,
}

impl Coverage {
    /// Records the phase of a plan, given the phase of the previous plan.
    pub(crate) fn record(&mut self, before: Option<Phase>, now: Phase) {
        if before == Some(now) {
            return;
        }
        *self.phases.entry(now).or_default() += 1;
        if let Some(before) = before {
            *self.transitions.entry((before, now)).or_default() += 1;
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (phase, count) in &other.phases {
            *self.phases.entry(*phase).or_default() += count;
        }
        for (step, count) in &other.transitions {
            *self.transitions.entry(*step).or_default() += count;
        }
    }

    /// Every phase and required transition of a single cluster, with how often it was reached.
    pub fn table(&self) -> Vec<(String, u64)> {
        let mut rows = Vec::new();
        for phase in Phase::ALL {
            let Some(exits) = required_exits(phase) else {
                continue;
            };
            let count = self.phases.get(&phase).copied().unwrap_or(0);
            rows.push((phase.to_string(), count));
            for &to in exits {
                let count = self.transitions.get(&(phase, to)).copied().unwrap_or(0);
                rows.push((format!("{phase} -> {to}"), count));
            }
        }
        rows
    }
}

/// Statistics of one run, or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Simulated microseconds.
    pub simulated: u64,
    /// Events processed.
    pub events: u64,
    /// Plans computed by operators.
    pub plans: u64,
    /// Client requests sent.
    pub requests: u64,
    /// Client requests that got a result.
    pub answered: u64,
    /// Writes acknowledged.
    pub acknowledged: u64,
    /// Forwarded writes that their node has applied.
    pub forwarded: u64,
    /// Reads answered.
    pub reads: u64,
    /// Reads served under a read lease, without a heartbeat round.
    pub leased_reads: u64,
    /// Reads that waited for proof of primacy.
    pub confirmed_reads: u64,
    /// Client requests that were refused or had an unknown outcome.
    pub refused: u64,
    /// Client requests that timed out.
    pub timed_out: u64,
    /// Stale responses in runs whose clock drift exceeds the documented bound.
    pub stale_with_excessive_drift: u64,
    /// Views recorded.
    pub views: u64,
    /// Recorded views that changed the primary.
    pub promotions: u64,
    /// View writes that lost to a concurrent write.
    pub superseded: u64,
    /// Times an operator acquired the leadership.
    pub leadership_acquired: u64,
    /// Times an operator lost the leadership.
    pub leadership_lost: u64,
    /// Times that a suspended leader resumed with its state.
    pub leadership_resumed: u64,
    /// Node processes that exited.
    pub process_exits: u64,
    /// Volumes permanently lost.
    pub volumes_lost: u64,
    /// Volumes discarded because they had lost acknowledged entries.
    pub discards: u64,
    /// Snapshots sent.
    pub snapshots: u64,
    /// Entries sent on the feed.
    pub feed_entries: u64,
    /// Snapshots started on the feed.
    pub feed_snapshots: u64,
    /// Times the cluster healed after a storm or scenario.
    pub heals: u64,
    /// The longest time to heal, in microseconds.
    pub longest_heal: u64,
    /// Watch streams opened.
    pub watches: u64,
    /// Watch streams canceled by a compaction.
    pub watches_compacted: u64,
    /// Events delivered to watchers.
    pub events_watched: u64,
    /// etcd leases that expired.
    pub leases_expired: u64,
    /// What happened in the ZEO workload and to snapshots, by kind.
    pub zeo: BTreeMap<&'static str, u64>,
    /// Injected faults, by kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// Planner actions applied in the background, by kind.
    pub actions: BTreeMap<String, u64>,
    /// Phases and transitions reached.
    pub coverage: Coverage,
    /// Hash over every event, in order.
    pub trace: u64,
}

impl Report {
    /// An empty report.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Mixes an event into the trace hash.
    pub(crate) fn mark(&mut self, what: u64) {
        self.trace = self
            .trace
            .rotate_left(5)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15)
            ^ what;
    }

    /// Counts a fault.
    pub(crate) fn fault(&mut self, kind: FaultKind) {
        *self.faults.entry(kind).or_default() += 1;
    }

    /// Counts an event of the ZEO workload.
    pub(crate) fn count(&mut self, what: &'static str) {
        self.count_many(what, 1);
    }

    pub(crate) fn count_many(&mut self, what: &'static str, count: usize) {
        *self.zeo.entry(what).or_default() += count as u64;
    }

    /// Counts a planner action.
    pub(crate) fn action(&mut self, action: &Action) {
        let kind = action_name(action);
        *self.actions.entry(kind.to_owned()).or_default() += 1;
    }

    /// Counts a planner action that the simulation does not implement.
    pub(crate) fn unimplemented_action(&mut self, action: &Action) {
        let kind = action_name(action);
        *self
            .actions
            .entry(format!("not carried out: {kind}"))
            .or_default() += 1;
    }

    /// Simulated hours.
    pub fn hours(&self) -> f64 {
        crate::time::seconds(self.simulated) / 3_600.0
    }

    /// Adds the statistics of another run.
    pub fn add(&mut self, other: &Self) {
        self.simulated += other.simulated;
        self.events += other.events;
        self.plans += other.plans;
        self.requests += other.requests;
        self.answered += other.answered;
        self.acknowledged += other.acknowledged;
        self.forwarded += other.forwarded;
        self.reads += other.reads;
        self.leased_reads += other.leased_reads;
        self.confirmed_reads += other.confirmed_reads;
        self.refused += other.refused;
        self.timed_out += other.timed_out;
        self.stale_with_excessive_drift += other.stale_with_excessive_drift;
        self.views += other.views;
        self.promotions += other.promotions;
        self.superseded += other.superseded;
        self.leadership_acquired += other.leadership_acquired;
        self.leadership_lost += other.leadership_lost;
        self.leadership_resumed += other.leadership_resumed;
        self.process_exits += other.process_exits;
        self.volumes_lost += other.volumes_lost;
        self.discards += other.discards;
        self.snapshots += other.snapshots;
        self.feed_entries += other.feed_entries;
        self.feed_snapshots += other.feed_snapshots;
        self.heals += other.heals;
        self.longest_heal = self.longest_heal.max(other.longest_heal);
        self.watches += other.watches;
        self.watches_compacted += other.watches_compacted;
        self.events_watched += other.events_watched;
        self.leases_expired += other.leases_expired;
        for (kind, count) in &other.zeo {
            *self.zeo.entry(kind).or_default() += count;
        }
        for (kind, count) in &other.faults {
            *self.faults.entry(*kind).or_default() += count;
        }
        for (kind, count) in &other.actions {
            *self.actions.entry(kind.clone()).or_default() += count;
        }
        self.coverage.add(&other.coverage);
        self.trace = self.trace.rotate_left(1) ^ other.trace;
    }

    /// The report as `cargo xtask sim` writes it. The keys are a released interface.
    pub fn json(&self, violations: &[u64], seeds: u64) -> serde_json::Value {
        let rows = self.coverage.table();
        let unreached: Vec<&str> = rows
            .iter()
            .filter(|(_, count)| *count == 0)
            .map(|(row, _)| row.as_str())
            .collect();
        let reached: BTreeMap<&str, u64> = rows
            .iter()
            .map(|(row, count)| (row.as_str(), *count))
            .collect();
        let faults: BTreeMap<&str, u64> = self
            .faults
            .iter()
            .map(|(kind, count)| (kind.as_str(), *count))
            .collect();
        serde_json::json!({
            "clusterHours": self.hours(),
            "seeds": seeds,
            "violations": violations.len(),
            "failingSeeds": violations,
            "faults": faults,
            "transitions": {
                "total": rows.len(),
                "reached": rows.len() - unreached.len(),
                "unreached": unreached,
                "counts": reached,
            },
            "clients": {
                "asked": self.requests, "answered": self.answered,
                "acknowledged": self.acknowledged, "forwarded": self.forwarded,
                "reads": self.reads, "leasedReads": self.leased_reads,
                "confirmedReads": self.confirmed_reads, "refused": self.refused,
                "gaveUp": self.timed_out, "leasesExpired": self.leases_expired,
                "watches": self.watches, "watchesCompacted": self.watches_compacted,
                "eventsWatched": self.events_watched,
                "staleWithWildClocks": self.stale_with_excessive_drift,
            },
            "cluster": {
                "events": self.events, "plans": self.plans, "views": self.views,
                "promotions": self.promotions, "superseded": self.superseded,
                "processEnds": self.process_exits, "volumesLost": self.volumes_lost,
                "volumesGivenUp": self.discards, "snapshots": self.snapshots,
                "operatorsCameToLead": self.leadership_acquired, "operatorsLostTheLead": self.leadership_lost,
                "operatorsResumed": self.leadership_resumed,
                "heals": self.heals, "longestHealSeconds": crate::time::seconds(self.longest_heal),
            },
            "feed": {"entries": self.feed_entries, "snapshots": self.feed_snapshots},
            "actions": self.actions,
            "zeo": self.zeo,
        })
    }
}

/// An action's key in the JSON report. These strings are released and must not change.
fn action_name(action: &Action) -> &'static str {
    match action {
        Action::RecordView { .. } => "RecordView",
        Action::PushView { .. } => "Push",
        Action::StepDown { .. } => "StepDown",
        Action::PublishEndpoint { .. } => "Announce",
        Action::WithdrawEndpoint => "Withdraw",
        Action::CreatePvc { .. } => "CreateClaim",
        Action::CreatePod { .. } => "CreatePod",
        Action::DeletePod { .. } => "DeletePod",
        Action::DeletePvc { .. } => "DeleteClaim",
        Action::ExpandPvc { .. } => "GrowClaim",
        Action::OwnPvc { .. } => "OwnClaim",
        Action::RecordPvcOrigin { .. } => "RecordPvcOrigin",
        Action::DiscardPvc { .. } => "DiscardPvc",
        Action::DiscardView(_) => "DiscardView",
        Action::RecordPvcClass { .. } => "RecordPvcClass",
        Action::LabelPod { .. } => "LabelPod",
        Action::RetainPvcs { .. } => "RetainClaims",
        Action::Release => "Release",
    }
}
