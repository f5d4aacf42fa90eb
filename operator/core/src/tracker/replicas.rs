//! Remembers the lag of nodes that never take over, so that it keeps growing while they are cut
//! off, also across a restart of the node or of the operator.

use std::collections::BTreeMap;

use jiff::Timestamp;
use standby_api::{GroupNodeStatus, Promotion, StandbyClusterStatus};
use standby_core::{Index, Micros};

use crate::model::{Moment, NodeFacts, Observation, PodFacts};

/// What is remembered about the nodes that never take over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replicas {
    nodes: BTreeMap<String, Replica>,
    /// The primary's run, and the bytes that it had committed at the last observation.
    committed: Option<(String, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Replica {
    /// The PVC that the rest describes. `None` until it is first observed.
    pvc_uid: Option<String>,
    /// The age of the node's data, and when it had that age.
    lag: Option<(Micros, Micros)>,
    lag_bytes: Option<u64>,
    applied: Option<Index>,
    /// Since when the operator has received its reports without a break.
    heard_since: Option<Micros>,
    /// Whether the previous operator had the node in its Service, and when it wrote that.
    was_serving: Option<(bool, Timestamp)>,
}

impl Replicas {
    pub(super) fn observe(&mut self, observation: &Observation, now: Micros) {
        self.nodes
            .retain(|name, _| observation.replicas.contains_key(name));
        if observation.replicas.is_empty() {
            self.committed = None;
            return;
        }
        let written = self.newly_committed_bytes(observation);
        let primary = observation.live_primary().filter(|primary| primary.serving);
        let commit = primary.map(|primary| primary.commit);
        for (name, facts) in &observation.replicas {
            let replica = self.nodes.entry(name.clone()).or_default();
            let pvc_uid = facts.pvc.as_ref().map(|pvc| pvc.uid.clone());
            if replica.pvc_uid.is_some() && replica.pvc_uid != pvc_uid {
                *replica = Replica::default();
            }
            replica.pvc_uid = pvc_uid;
            replica.heard_since = facts.live().map(|_| replica.heard_since.unwrap_or(now));
            replica.observe(facts, commit, written);
        }
    }

    /// The bytes committed since the last observation. Each process counts from its own start.
    fn newly_committed_bytes(&mut self, observation: &Observation) -> u64 {
        let Some(primary) = observation.live_primary() else {
            return 0;
        };
        let total = primary.feed.committed_bytes;
        match self.committed.replace((primary.run.clone(), total)) {
            Some((run, before)) if run == primary.run => total.saturating_sub(before),
            _ => 0,
        }
    }

    pub(super) fn restore(&mut self, status: &StandbyClusterStatus, moment: Moment) {
        let groups = status.replica_groups.iter();
        let rows = groups
            .filter(|group| group.promotion == Promotion::Never)
            .flat_map(|group| &group.nodes)
            .chain(status.site.iter().flat_map(|site| &site.nodes));
        self.nodes = rows
            .filter_map(|row| Some((row.name.clone(), Replica::restored(row, moment)?)))
            .collect();
    }

    /// An upper bound on the age of the node's data, if it is known to have been current.
    pub(crate) fn lag(&self, name: &str, now: Micros) -> Option<Micros> {
        let (lag, at) = self.nodes.get(name)?.lag?;
        Some(lag.plus(now.since(at)))
    }

    /// The size of the committed entries that the node lacks.
    pub(crate) fn lag_bytes(&self, name: &str) -> Option<u64> {
        self.nodes.get(name)?.lag_bytes
    }

    /// The last applied index that the node reported to any operator.
    pub(crate) fn applied(&self, name: &str) -> Option<Index> {
        self.nodes.get(name)?.applied
    }

    /// Since when some node of `group` has been reachable without a break.
    pub(crate) fn heard_since(&self, group: &Observation) -> Option<Micros> {
        let names = group.nodes.keys();
        names
            .filter_map(|name| self.nodes.get(name)?.heard_since)
            .min()
    }

    /// Whether the previous operator had `pod` in its Service, if it knew that pod.
    pub(crate) fn was_serving(&self, name: &str, pod: &PodFacts) -> Option<bool> {
        let (serving, at) = self.nodes.get(name)?.was_serving?;
        let existed = pod.created_at.is_none_or(|created_at| created_at <= at);
        existed.then_some(serving)
    }
}

impl Replica {
    fn restored(row: &GroupNodeStatus, moment: Moment) -> Option<Self> {
        let unsigned = |number: Option<i64>| u64::try_from(number?).ok();
        let written_at = row.time.as_ref()?.0;
        let age_ms = moment.wall.duration_since(written_at).as_millis();
        let age = Micros::from_millis(u64::try_from(age_ms).unwrap_or_default());
        Some(Self {
            pvc_uid: None,
            lag: unsigned(row.lag_ms).map(|ms| (Micros::from_millis(ms).plus(age), moment.now)),
            lag_bytes: unsigned(row.lag_bytes),
            applied: unsigned(row.applied_index).map(Index),
            heard_since: None,
            was_serving: Some((row.serving, written_at)),
        })
    }

    /// `commit` is the primary's commit index, and `written` what it committed since the last call.
    fn observe(&mut self, facts: &NodeFacts, commit: Option<Index>, written: u64) {
        let estimate = self.lag_bytes.map(|bytes| bytes.saturating_add(written));
        let report = facts.report.as_ref();
        let Some((report, subscription)) = report.zip(facts.subscription()) else {
            self.lag_bytes = estimate;
            return;
        };
        if !subscription.lag_unknown {
            self.lag = Some((subscription.lag, report.at));
        }
        // A node counts only what its source has announced, which is nothing once it is cut off.
        let is_progressing = self.applied.replace(report.applied) != Some(report.applied)
            || commit.is_some_and(|commit| report.applied >= commit);
        let floor = estimate.filter(|_| !(is_progressing && subscription.attached));
        self.lag_bytes = Some(subscription.lag_bytes.max(floor.unwrap_or_default()));
    }
}
