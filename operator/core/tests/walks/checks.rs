//! What must hold after every step of a walk, and at its end.

use std::collections::BTreeSet;
use std::{fmt, mem};

use standby_api::OptionStatus;
use standby_core::Micros;
use standby_operator_core::model::NodeRole;

use super::excuses::excuse;
use crate::simulation::{Host, Pod, Sim};

/// The manual's minute, after which an outage is `Stalled` and an unproved spec is rolled back.
const MINUTE_MS: u64 = 60_000;
/// While that minute runs, the walker skips no more than this at a time.
pub const RESOLUTION_MS: u64 = 10_000;
/// The steps that it takes to notice an outage.
const NOTICE_STEPS: u64 = 4;
/// The steps that it takes to replace a pod and to bring it into sync.
const REPAIR_STEPS: u64 = 20;
/// The manual's time for an online resize, and for a start without an error.
const SILENT_WAIT_MS: u64 = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    WritesResume,
    StalledInTime,
    RemedyWorks,
    LossIsNotUnderstated,
    HeadlineIsTrue,
    NothingIsOpen,
    SpecIsReached,
    /// One of the simulation's own, which hold in every test.
    Invariant,
}

impl Check {
    pub fn fail<T>(self, why: impl Into<String>) -> Result<T, Failure> {
        Err(Failure {
            check: self,
            why: why.into(),
            transcript: String::new(),
        })
    }
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub check: Check,
    pub why: String,
    pub transcript: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} fails: {}", self.check, self.why)
    }
}

/// What the checks remember from step to step.
#[derive(Default)]
pub struct Checks {
    /// The primary and its pod at the last write, unless the operator cannot know that pod's spec.
    pub proved: Option<(String, Pod)>,
    /// When the operator last lost the specs of the existing pods.
    pub forgot_at: Micros,
    /// Since when writes have stopped without an excuse, progress or a new event.
    pub unexcused_since: Option<Micros>,
    /// Since when this operator could have seen an outage without progress.
    pub visible_since: Option<Micros>,
    /// When the operator last restarted, which restarts its timers.
    pub operator_since: Micros,
    /// What [`progress`] returned after the previous step.
    progress: (Option<i64>, Option<u32>, u64),
    /// The hashes of the specs of pods that were refused, full, unreachable or did not start, not because of their host.
    pub failed_specs: BTreeSet<String>,
    /// The archiver has reported a base backup.
    has_backup: bool,
    /// The number of steps in a row in which a node has served everyone.
    open_steps: u64,
}

impl Checks {
    /// `acknowledged` is the number of writes before the step, whose last plan knew no more of them.
    pub fn after_step(
        &mut self,
        sim: &Sim,
        acknowledged: usize,
        step_ms: u64,
    ) -> Result<(), Failure> {
        let mut reports = sim.backups.report.iter();
        self.has_backup |= reports.any(|report| report.catalog.is_some());
        for option in &sim.status().options {
            if option.action == "restore" && !self.has_backup {
                let why = format!("no backup was ever taken, but: {}", option.cost);
                return Check::RemedyWorks.fail(why);
            }
            check_offered_loss(sim, option, acknowledged)?;
        }
        let open = sim.open_node();
        self.open_steps = open.map_or(0, |_| self.open_steps + 1);
        if let Some(name) = open.filter(|_| self.open_steps > NOTICE_STEPS) {
            return Check::NothingIsOpen.fail(format!("{name} serves everyone {}", describe(sim)));
        }
        self.note_failed_specs(sim);
        let has_written = sim.has_written;
        let primary = sim.view.as_ref().map(|_| sim.primary());
        if has_written {
            let pod = primary.as_ref().and_then(|name| sim.pods.get(name));
            let pod = pod.filter(|pod| pod.since >= self.forgot_at);
            self.proved = primary.clone().zip(pod.cloned());
        }
        let is_stuck =
            !has_written && !sim.spec().hibernated && !is_advancing(sim, self.operator_since);
        let is_visible = is_stuck
            && primary.is_none_or(|name| !sim.partitioned.contains(&name))
            && !sim.pods.keys().any(|name| looks_like_start(sim, name));
        let is_unexcused =
            is_stuck && excuse(sim, self.proved.as_ref(), &self.failed_specs).is_none();
        if mem::replace(&mut self.progress, progress(sim)) != self.progress {
            self.visible_since = None;
        }
        let now = sim.now();
        let elapsed_ms = |since: &mut Option<Micros>, holds: bool| {
            *since = holds.then(|| since.unwrap_or(now));
            since.map_or(0, |since| now.since(since).as_millis())
        };
        let visible_ms = elapsed_ms(&mut self.visible_since, is_visible);
        if visible_ms > MINUTE_MS + NOTICE_STEPS * step_ms && !is_stalled(sim) {
            return Check::StalledInTime.fail(format!("no writes, and {}", describe(sim)));
        }
        let unexcused_ms = elapsed_ms(&mut self.unexcused_since, is_unexcused);
        if unexcused_ms > MINUTE_MS + RESOLUTION_MS + REPAIR_STEPS * step_ms {
            return Check::WritesResume.fail(describe(sim));
        }
        Ok(())
    }

    /// Whether a deadline is running, so that little time may be skipped.
    pub fn is_timing(&self, sim: &Sim) -> bool {
        self.unexcused_since.is_some() || (self.visible_since.is_some() && !is_stalled(sim))
    }

    fn note_failed_specs(&mut self, sim: &Sim) {
        for (name, pod) in &sim.pods {
            let has_failed = match pod.unschedulable {
                Some(why) => !why.contains("taint") && !why.contains("persistentvolume"),
                None => {
                    sim.lacks_secret(pod)
                        || sim.broken.contains(name)
                        || sim.is_full(name)
                        || sim.partitioned.contains(name)
                }
            };
            if has_failed && !self.failed_specs.contains(&pod.built_from) {
                self.failed_specs.insert(pod.built_from.clone());
            }
        }
        self.failed_specs.extend(sim.refused_specs.iter().cloned());
    }
}

pub fn is_stalled(sim: &Sim) -> bool {
    let mut conditions = sim.status().conditions.iter();
    conditions.any(|condition| condition.type_ == "Stalled" && condition.status == "True")
}

pub fn describe(sim: &Sim) -> String {
    let stalled = sim.condition("Stalled");
    let message = &sim.find_condition("Stalled").message;
    format!("in {}, Stalled is {stalled}: {message}", sim.phase())
}

/// What changes when the spec is edited, a container starts or a file system grows. Pods that do not start and
/// new views are no progress, because the operator can repeat them forever.
fn progress(sim: &Sim) -> (Option<i64>, Option<u32>, u64) {
    let runs = sim.pods.values().filter_map(|pod| pod.last_run);
    let sizes = sim.pvcs.keys().map(|name| sim.file_system_bytes(name));
    (sim.resource.metadata.generation, runs.max(), sizes.sum())
}

/// Whether a host is pulling an image, or the file system of a full node is being resized.
fn is_advancing(sim: &Sim, operator_since: Micros) -> bool {
    let wall = sim.operator.moment().wall;
    let is_resizing = |name: &String| {
        let resize = sim.pvcs.get(name).and_then(|pvc| pvc.pending_resize);
        let elapsed = resize.map(|(_, since)| wall.duration_since(since).as_millis());
        let watched_ms = sim.now().since(operator_since).as_millis();
        let is_recent = |elapsed: i128| elapsed.min(watched_ms.into()) < SILENT_WAIT_MS.into();
        sim.is_full(name) && elapsed.is_some_and(is_recent)
    };
    let mut names = sim.pods.keys();
    names.any(|name| sim.is_pulling(name) || is_resizing(name))
}

/// Whether a new pod shows no error, although the operator cannot reach it or its volume is never provisioned.
fn looks_like_start(sim: &Sim, name: &str) -> bool {
    let pod = &sim.pods[name];
    let is_silent = match pod.process {
        Some(_) => sim.partitioned.contains(name),
        None => pod.host.is_none() && pod.unschedulable.is_none(),
    };
    is_silent && sim.now().since(pod.since).as_millis() < SILENT_WAIT_MS
}

fn check_offered_loss(
    sim: &Sim,
    option: &OptionStatus,
    acknowledged: usize,
) -> Result<(), Failure> {
    let offered = match option.cost.split_once("LOSES up to ") {
        Some((_, rest)) => rest.split(' ').next().and_then(|count| count.parse().ok()),
        None => (option.action == "promote").then_some(0),
    };
    let (Some(offered), Some(name)) = (offered, &option.node) else {
        return Ok(());
    };
    // The status lags a step behind a new view, and behind a fault that struck during its write.
    let Some(volume) = sim.disk(name).filter(|_| !sim.is_writing_view()) else {
        return Ok(());
    };
    let writes = sim.acknowledged.iter().take(acknowledged);
    let kept = writes.clone().zip(&volume.log).take_while(|(a, b)| a == b);
    let lost = writes.len() - kept.count();
    if lost > offered {
        let why = format!("{name} lacks {lost} writes, but: {}", option.cost);
        return Check::LossIsNotUnderstated.fail(why);
    }
    Ok(())
}

/// Checks the status that the operator has just written.
pub fn check_headline(sim: &Sim) -> Result<(), Failure> {
    if sim.status().phase.as_deref() != Some("Cluster in healthy state") {
        return Ok(());
    }
    let flaw = unapplied_field(sim).map(|field| format!("{field} is not in effect"));
    match flaw
        .or_else(|| failing_condition(sim))
        .or_else(|| difference_from_spec(sim))
    {
        Some(flaw) => Check::HeadlineIsTrue.fail(format!("it says healthy, but {flaw}")),
        None => Ok(()),
    }
}

/// A field that may stay without effect even after the faults have ended, or that no pod or PVC shows.
fn unapplied_field(sim: &Sim) -> Option<&'static str> {
    let spec = sim.spec();
    let is_small =
        |name: &String| sim.file_system_bytes(name) < spec.for_node(name).storage.size_bytes;
    let archives = sim
        .backups
        .report
        .iter()
        .any(|report| report.failure.is_none());
    let standbys = sim.recorded().map_or(0, |view| view.synchronous.len());
    let preferred = &sim.resource.spec.failover.preference.nodes;
    let is_preferred = preferred.is_empty() || preferred.contains(&sim.primary());
    let fields = [
        (
            "the last edit",
            Some(spec.generation) == sim.resource.metadata.generation,
        ),
        ("storage.size", !sim.pvcs.keys().any(is_small)),
        ("backup", sim.resource.spec.backup.is_none() || archives),
        ("synchronousStandbys", standbys >= spec.synchronous_standbys),
        ("failover.preference", is_preferred),
        ("hibernated", !sim.resource.spec.hibernated),
    ];
    fields
        .into_iter()
        .find_map(|(field, is_applied)| (!is_applied).then_some(field))
}

/// Any condition that reports a problem. One that is unknown here does so if it is not `True`.
fn failing_condition(sim: &Sim) -> Option<String> {
    let mut conditions = sim.status().conditions.iter();
    let failing = conditions.find(|condition| match condition.type_.as_str() {
        "Stalled" | "Reconciling" => condition.status != "False",
        "StorageWarning" | "SlowNodes" | "DataDamaged" | "ServiceRefused" => true,
        _ => condition.status != "True",
    })?;
    Some(format!(
        "{} is {}",
        failing.type_,
        sim.condition(&failing.type_)
    ))
}

/// How the cluster still differs from its spec, if it does.
pub fn difference_from_spec(sim: &Sim) -> Option<String> {
    let mut wanted = sim.specified_nodes();
    wanted.sort();
    if !sim.pods.keys().eq(&wanted) {
        return Some(format!("the pods are {:?}", sim.pods.keys()));
    }
    let cluster = &sim.round().observation.cluster;
    for (name, pod) in &sim.pods {
        let desired = cluster.desired_for(name);
        let pvc = &sim.pvcs[name];
        let home = sim.volume(name).and_then(|volume| volume.host.as_ref());
        let problem = if pod.built_from != desired.built_from {
            "has an older spec"
        } else if pod.process.is_none() || pod.deleting_since.is_some() {
            "does not run"
        } else if pvc.deleting || pvc.lost {
            "is losing its volume"
        } else if home.is_some_and(|host| sim.hosts[host] == Host::Expiring) {
            "has its volume on an expiring host"
        } else if desired.storage_class.is_some() && pvc.class != desired.storage_class {
            "has another storage class"
        } else if sim.allows_expansion && sim.file_system_bytes(name) < desired.storage_bytes {
            "has a smaller volume"
        } else if sim.role(name) == NodeRole::Primary
            && [&sim.status().primary, &sim.published] != [&Some(name.clone()); 2]
        {
            "is primary, but the status or the Service names another"
        } else {
            continue;
        };
        return Some(format!("{name} {problem}"));
    }
    if sim.spec().users.is_some() && sim.users != sim.spec().users {
        return Some(format!("the users are {:?}", sim.users));
    }
    let is_ready = sim.condition("Ready").starts_with("True");
    (is_stalled(sim) || !is_ready).then(|| format!("Ready is {}", sim.condition("Ready")))
}
