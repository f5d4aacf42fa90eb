//! Replay tests: the real planner drives a small simulated Kubernetes with simplified nodes.
//!
//! Each step plans, executes the plan and advances time. `scenarios` and `rollouts` compare the
//! resulting transcripts with snapshots. `lifecycle` and `faults` check invariants over random and
//! exhaustive schedules.

mod bad_specs;
mod deletions;
mod faults;
mod forwarding;
mod groups;
mod inputs;
mod kubernetes;
mod lifecycle;
mod nodes;
mod observation;
mod protection;
mod repairs;
mod rollouts;
mod scenarios;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use standby_api::reasons::Phase;
use standby_core::{Micros, NodeId, View};
use standby_operator_core::model::{Action, ClusterFacts, GroupName, ScrubReport, check_record};
use standby_operator_core::plan::{Plan, RolloutStep, plan};
use standby_operator_core::tracker::Tracker;

use crate::support as fixtures;

/// The simulated time between two reconciles.
const STEP: Micros = Micros::from_millis(1_500);
/// A cluster that has not settled after this many steps never will.
const STEPS_MAX: usize = 120;
/// A cluster has settled after this many steps without a change. That outlasts all but the longest
/// timeouts.
const SETTLED_STEPS: usize = 12;
/// The number of steps that a terminating primary waits for a successor.
const SWITCHOVER_STEPS: u32 = 6;

/// The in-memory state of a running node.
#[derive(Clone, Debug)]
struct Process {
    run: u32,
    adopted_by_this_run: bool,
    stepped_down: bool,
    awaited: BTreeSet<NodeId>,
    completed: BTreeSet<NodeId>,
}

#[derive(Clone, Debug)]
struct Pod {
    uid: String,
    host: Option<String>,
    built_from: String,
    since: Micros,
    deleting: Option<Micros>,
    terminating_steps: u32,
    /// The run number of its most recent container.
    last_run: Option<u32>,
    process: Option<Process>,
    /// The container has exited, but the kubelet has not reported that yet.
    exit_unreported: bool,
}

#[derive(Clone, Debug, Default)]
struct Pvc {
    uid: String,
    volume: Option<String>,
    deleting: bool,
    lost: bool,
    owned: bool,
    bytes: u64,
    class: Option<String>,
    /// The incarnation of the cluster that it was created for.
    incarnation: u32,
}

/// The contents of a volume.
#[derive(Clone, Debug, Default)]
struct Volume {
    adopted: Option<View>,
    /// The number of acknowledged writes that it holds.
    entries: u64,
    cluster: String,
    used_bytes: u64,
    /// Since when it has damage, which only a scrub or a resync from it finds.
    damaged_at: Option<Micros>,
    /// When its node found that damage.
    found_at: Option<Micros>,
    /// Its node cannot open it, and refuses to replicate.
    refused: bool,
    scrub: ScrubReport,
    /// The only host that can attach it, for a local volume.
    host: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Host {
    Ready,
    Cordoned,
    Down(Micros),
    Gone(Micros),
}

/// The simulated cluster, the operator's state and the transcript so far.
#[derive(Clone, Debug)]
struct Sim {
    cluster: ClusterFacts,
    recorded: Option<View>,
    pods: BTreeMap<String, Pod>,
    pvcs: BTreeMap<String, Pvc>,
    volumes: BTreeMap<String, Volume>,
    hosts: BTreeMap<String, Host>,
    /// Pods with these spec hashes or storage classes never start.
    broken: BTreeSet<String>,
    /// The API server refuses pods with these spec hashes.
    refused: BTreeSet<String>,
    /// The spec hashes with which a container has started.
    started: BTreeSet<String>,
    /// Stands in for the status: each group's last healthy spec hash, and the one that was rolled back.
    pod_specs: BTreeMap<GroupName, (String, Option<String>)>,
    /// The nodes whose messages do not reach the primary, and since when. The other direction
    /// works.
    muted: BTreeMap<String, Micros>,
    /// Whether new volumes are tied to the host they were created on.
    local_volumes: bool,
    /// The nodes that the operator cannot reach.
    partitioned: BTreeSet<String>,
    /// Whether a node receives entries only while the primary waits for it.
    replicas_lag: bool,
    /// The number of acknowledged writes.
    acknowledged: u64,
    /// The number of steps in which a write succeeded, and in which writes were blocked.
    writes: (usize, usize),
    tracker: Tracker,
    now: Micros,
    /// The source of UIDs, volume IDs and run numbers.
    counter: u32,
    published: Option<String>,
    text: String,
    /// The transcript of the most recent plan.
    last: String,
    /// The number of earlier clusters with the same name.
    incarnation: u32,
    /// Why the operator has deleted each PVC so far.
    deletions: Vec<String>,
}

impl Sim {
    /// A healthy cluster on five hosts.
    fn new(instances: u32) -> Self {
        let mut sim = Self::create(instances, 5);
        sim.settle();
        sim.text.clear();
        sim.writes = (0, 0);
        sim
    }

    /// A newly created cluster without pods.
    fn create(instances: u32, hosts: u32) -> Self {
        let mut cluster = fixtures::cluster_facts();
        cluster.wanted = (1..=instances)
            .map(|serial| format!("db-{serial}"))
            .collect();
        cluster.may_go_alone = instances == 1;
        cluster.desired.storage_bytes = 1 << 30;
        Self {
            cluster,
            recorded: None,
            pods: BTreeMap::new(),
            pvcs: BTreeMap::new(),
            volumes: BTreeMap::new(),
            hosts: (1..=hosts)
                .map(|n| (format!("host-{n}"), Host::Ready))
                .collect(),
            broken: BTreeSet::new(),
            refused: BTreeSet::new(),
            started: BTreeSet::new(),
            pod_specs: BTreeMap::new(),
            muted: BTreeMap::new(),
            local_volumes: false,
            partitioned: BTreeSet::new(),
            replicas_lag: false,
            acknowledged: 0,
            writes: (0, 0),
            tracker: Tracker::default(),
            now: Micros::from_millis(100_000),
            counter: 0,
            published: None,
            text: String::new(),
            last: String::new(),
            incarnation: 0,
            deletions: Vec::new(),
        }
    }

    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    /// Adds a heading for a user action or fault to the transcript.
    fn note(&mut self, what: &str) {
        writeln!(self.text, "== {what}").expect("write to a string");
        self.last.clear();
    }

    /// Steps until nothing changes any more, and returns the final phase.
    fn settle(&mut self) -> Phase {
        let mut unchanged = 0;
        for _ in 0..STEPS_MAX {
            let (phase, changed) = self.step();
            unchanged = if changed { 0 } else { unchanged + 1 };
            if unchanged >= SETTLED_STEPS {
                return phase;
            }
        }
        panic!("the cluster never settles:\n{}", self.text);
    }

    /// Reconciles once, then lets Kubernetes and the nodes act. Returns the phase and whether
    /// anything changed.
    fn step(&mut self) -> (Phase, bool) {
        let (phase, reconciled) = self.reconcile();
        let pods_changed = self.run_kubelets();
        self.write();
        let scrubbed = self.run_scrubs();
        (phase, reconciled || pods_changed || scrubbed)
    }

    /// Advances time, then plans and executes the plan. Returns the phase and whether anything
    /// changed.
    fn reconcile(&mut self) -> (Phase, bool) {
        self.now = self.now.plus(STEP);
        self.load_pod_specs();
        let observation = self.observe();
        self.tracker.observe(&observation, self.now);
        let plan = plan(&observation, &mut self.tracker, self.now);
        let transcribed = self.transcribe(&plan);
        self.check(&plan);
        self.check_deletions(&plan);
        let executed = self.execute(&plan);
        self.store_pod_specs(&plan);
        (plan.phase, transcribed || executed)
    }

    /// Adds a plan to the transcript unless it repeats the previous one. View pushes and role
    /// labels are omitted.
    fn transcribe(&mut self, plan: &Plan) -> bool {
        let mut text = format!("{}: {}\n", plan.phase, plan.why);
        for planned in &plan.actions {
            match &planned.action {
                Action::PushView { .. } | Action::LabelPod { .. } => continue,
                Action::PublishEndpoint { node, .. } if self.published.as_ref() == Some(node) => {
                    continue;
                }
                Action::WithdrawEndpoint if self.published.is_none() => continue,
                _ => {}
            }
            writeln!(text, "- {}\n    because {}", planned.action, planned.why)
                .expect("write to a string");
        }
        for event in plan
            .events
            .iter()
            .filter(|event| event.kind == standby_api::reasons::EventType::Warning)
        {
            writeln!(text, "! {}: {}", event.reason, event.message).expect("write to a string");
        }
        if let RolloutStep::Waiting { left, why, .. } = &plan.rollout {
            writeln!(text, "~ {left} to be replaced: {why}").expect("write to a string");
        }
        for group in &plan.groups {
            let members = group.members.iter().filter(|member| member.serving);
            let serving: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            let name = group.name.in_spec().unwrap_or_default();
            let state = group.state;
            let serving = serving.join(", ");
            writeln!(text, "group {name}: {state}, serving [{serving}]")
                .expect("write to a string");
        }
        let new = text != self.last;
        if new {
            self.text.push_str(&text);
            self.last = text;
        }
        new
    }

    /// Checks that the plan disrupts no more nodes than the cluster can spare.
    fn check(&self, plan: &Plan) {
        let running = |name: &String| {
            self.pods
                .get(name)
                .is_some_and(|pod| pod.deleting.is_none() && pod.process.is_some())
        };
        let mut disrupted = BTreeSet::new();
        for planned in &plan.actions {
            if let Action::DeletePod { node, .. } = &planned.action
                && running(node)
                && !self.disk(node).is_some_and(|it| it.refused)
            {
                disrupted.insert(node.clone());
            }
        }
        let wanted = &self.cluster.wanted;
        let shutting_down = self.cluster.hibernated || self.cluster.deleting;
        let disrupted_wanted = disrupted
            .iter()
            .filter(|name| wanted.contains(name))
            .count();
        let other_down = wanted
            .iter()
            .filter(|name| !disrupted.contains(*name) && !running(name))
            .count();
        assert!(
            shutting_down || disrupted_wanted <= 1,
            "two nodes are disrupted at once:\n{plan}\n{}",
            self.text
        );
        // A working pod may be deleted only while all other pods are running. A pod that does not
        // work may be replaced even if another is down.
        let works = disrupted
            .iter()
            .any(|name| wanted.contains(name) && self.follows_or_leads(name));
        assert!(
            shutting_down || !works || other_down == 0,
            "a working node is disrupted while another is down:\n{plan}\n{}",
            self.text
        );
    }

    /// Executes a plan. Returns whether anything changed.
    fn execute(&mut self, plan: &Plan) -> bool {
        let mut changed = false;
        for planned in &plan.actions {
            match &planned.action {
                Action::RecordView { next, precondition } => {
                    check_record(precondition, next).expect("the recorded view is valid");
                    if let Some(recorded) = &self.recorded {
                        recorded
                            .check_successor(next)
                            .expect("no view needs an approval");
                    }
                    self.recorded = Some(next.clone());
                    self.cluster.had_view = true;
                    self.tracker.view_recorded(next, self.now);
                    return true;
                }
                Action::PushView { await_nodes, .. } => self.push(await_nodes),
                Action::StepDown { node, epoch } => self.step_down(node, *epoch),
                Action::PublishEndpoint { node, .. } => {
                    changed |= self.published.as_ref() != Some(node);
                    self.published = Some(node.clone());
                }
                Action::WithdrawEndpoint => {
                    changed |= self.published.is_some();
                    self.published = None;
                }
                other => changed |= self.apply(other),
            }
        }
        changed
    }

    /// The transcript, followed by the write availability.
    fn transcript(&self) -> String {
        let (succeeded, blocked) = self.writes;
        format!(
            "{}== writes succeeded in {succeeded} steps and were blocked in {blocked}\n",
            self.text
        )
    }
}
