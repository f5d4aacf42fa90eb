//! Plays a walk on the simulated clock, and skips the time in which nothing happens.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

use json_patch::merge;
use serde_json::{Value, json};
use standby_api::reasons::Phase;

use super::administrator::{
    correct_spec, follow_status, remove_obstacles, remove_toleration, retry_spec,
};
use super::archiver;
use super::changes::{Change, inverse};
use super::checks::{
    Check, Checks, Failure, RESOLUTION_MS, check_headline, describe, difference_from_spec,
    is_stalled,
};
use super::faults::{self, Fault};
use super::walk::Trait::*;
use super::walk::{Event, Walk};
use crate::simulation::operator::Operator;
use crate::simulation::{Host, MIB, STEP_MS, Sim};

/// The time that is skipped before each of several steps in a row without progress. The last repeats. After
/// a minute without a pass, the operator would forget that a dry run was refused.
const PAUSES_MS: [u64; 6] = [0, 0, 0, 5_000, 20_000, 55_000];
const SLOW_API_MS: u64 = 8_000;
const SLOW_PULL_MS: u64 = 90_000;
/// This outlasts the five minutes after which the operator stops waiting for a pod or a resize.
const HOLD_SECONDS: u64 = 420;
/// After this time, a pod that a remedy has created shows why it does not start.
const WATCH_SECONDS: u64 = 30;
/// Each node may need such a wait, and a slow pull.
const CONVERGENCE_SECONDS: u64 = 2_400;
/// One remedy may uncover the need for another, and each event of a walk can need its own.
const REMEDIES_MAX: usize = 10;

struct Walker<'a> {
    walk: &'a Walk,
    sim: Sim,
    checks: Checks,
    /// The patch that takes the last change back.
    undo: Value,
    idle_steps: usize,
}

pub fn play(walk: &Walk) -> Result<(), Failure> {
    let mut walker = Walker {
        walk,
        sim: walk.cluster(),
        checks: Checks::default(),
        undo: json!({}),
        idle_steps: 0,
    };
    let result = catch_unwind(AssertUnwindSafe(|| walker.play())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Check::Invariant.fail(text.and_then(|text| text.lines().next()).unwrap_or(""))
    });
    result.map_err(|failure| Failure {
        transcript: walker.sim.text,
        ..failure
    })
}

impl Walker<'_> {
    fn play(&mut self) -> Result<(), Failure> {
        self.step()?;
        if !self.walk.has(New) {
            self.converge()?;
            self.sim.clear_transcript();
        }
        self.sim.allows_invalid_spec = true;
        self.sim.replicas_lag = self.walk.has(LaggingReplicas);
        self.sim.pull_ms = SLOW_PULL_MS * u64::from(self.walk.has(SlowPulls));
        for step in &self.walk.steps {
            self.announce(&format!("{:?}", step.event));
            self.apply(step.event);
            // The new operator infers the spec of the pods from the first one that it sees.
            if step.event == Event::Fault(Fault::OperatorUpgrade) {
                self.step()?;
            }
            self.run_until(step.wait_seconds, |_| false)?;
        }
        self.run_until(HOLD_SECONDS, |_| false)?;
        self.end_outage()?;
        self.relieve_tenant()?;
        self.end_faults();
        self.converge()
    }

    /// Notes an event, which gives the operator new time to repair the cluster.
    fn announce(&mut self, what: &str) {
        let seconds = self.sim.now().as_millis() / 1_000;
        self.sim.note(&format!("at {seconds} s: {what}"));
        self.checks.unexcused_since = None;
        self.idle_steps = 0;
    }

    fn apply(&mut self, event: Event) {
        let sim = &mut self.sim;
        match event {
            Event::Change(change) => self.change(change),
            Event::Undo => _ = try_patch(sim, &self.undo),
            Event::Fault(fault) => self.strike(fault),
            Event::Recover(target) => faults::recover_node(sim, &target.resolve(sim)),
            Event::RecoverAll => faults::recover_all(sim),
            // The status may be out of date, or about something that needs no remedy.
            Event::FollowStatus if self.has_settled() => _ = follow_status(&mut self.sim),
            Event::FollowStatus => {}
        }
    }

    fn has_settled(&self) -> bool {
        let generation = self.sim.resource.metadata.generation;
        self.sim.operator.reconciler.spec().cluster().is_some()
            && self.sim.status().observed_generation == generation
            && !self.sim.is_writing_view()
    }

    fn change(&mut self, change: Change) {
        let nodes = u8::try_from(self.sim.resource.spec.instances).expect("a few nodes");
        let Some(patch) = change.patch(nodes) else {
            return;
        };
        // A resource that starts with `replicaOf` is meant to take no writes.
        if change == Change::Sites && self.sim.view.is_none() {
            return;
        }
        let undo = inverse(&patch, &json!(self.sim.resource.spec));
        if try_patch(&mut self.sim, &patch) {
            self.undo = undo;
        }
    }

    fn strike(&mut self, fault: Fault) {
        fault.strike(&mut self.sim);
        let forgets_specs = match fault {
            Fault::OperatorRestart => self.walk.has(OlderCrd) || !self.sim.has_healthy_spec(None),
            Fault::OperatorUpgrade | Fault::Recreation => true,
            _ => return,
        };
        self.checks.visible_since = None;
        self.checks.operator_since = self.sim.now();
        if self.walk.has(OlderCrd) {
            self.sim.prune_status();
        }
        if forgets_specs {
            self.checks.proved = None;
            self.checks.forgot_at = self.sim.now();
        }
    }

    /// Follows the status until the cluster takes writes, while the faults that it does not name remain.
    fn end_outage(&mut self) -> Result<(), Failure> {
        if self.sim.resource.spec.hibernated {
            self.announce("the user wakes the cluster");
            self.sim.patch(&json!({"hibernated": false}));
            self.run_until(HOLD_SECONDS, |walker| walker.sim.has_written)?;
        }
        for _ in 0..REMEDIES_MAX {
            // The operator cannot see that a primary is full if it does not reach it, and reports that.
            if !self.sim.has_written && self.sim.phase() == Phase::Suspected {
                self.announce("the operator is reconnected");
                self.sim.reconnect();
            }
            let needs_no_wait = |walker: &Self| walker.sim.has_written || is_stalled(&walker.sim);
            if !needs_no_wait(self) {
                self.run_until(CONVERGENCE_SECONDS, needs_no_wait)?;
            }
            if self.sim.has_written {
                return Ok(());
            }
            self.announce("the cluster takes no writes");
            // A remedy is progress. Without one, an earlier remedy may still take effect.
            if follow_status(&mut self.sim).is_ok() {
                self.checks.visible_since = None;
            }
            let has_written = |walker: &Self| walker.sim.has_written;
            if self.run_until(WATCH_SECONDS, has_written)? {
                return Ok(());
            }
            remove_obstacles(&mut self.sim);
            if self.run_until(HOLD_SECONDS, has_written)? {
                return Ok(());
            }
        }
        Check::RemedyWorks.fail(format!("still no writes: {}", describe(&self.sim)))
    }

    /// Raises the quota of a full tenant, which must take effect outside the window too.
    fn relieve_tenant(&mut self) -> Result<(), Failure> {
        let is_full = |sim: &Sim| sim.is_tenant_full(&sim.primary());
        if !is_full(&self.sim) {
            return Ok(());
        }
        let tenant = self.sim.store.tenant;
        self.announce("the faults end, and the quota of the full tenant is raised");
        faults::recover_all(&mut self.sim);
        self.sim.store.tenant = tenant;
        for host in self.sim.hosts.values_mut() {
            *host = Host::Ready;
        }
        self.sim.missing_secrets.clear();
        correct_spec(&mut self.sim);
        let quota = format!("{}Mi", tenant / MIB + 9);
        self.sim.patch(&json!({"etcd": {"tenantQuota": quota}}));
        if self.run_until(CONVERGENCE_SECONDS, |walker| !is_full(&walker.sim))? {
            return Ok(());
        }
        Check::RemedyWorks.fail(format!("the tenant stays full {}", describe(&self.sim)))
    }

    /// Ends the faults, and makes the spec one that can be reached.
    fn end_faults(&mut self) {
        self.announce("the faults end, and the spec is corrected");
        let sim = &mut self.sim;
        faults::recover_all(sim);
        sim.missing_secrets.clear();
        correct_spec(sim);
        sim.set_window(true);
        let is_expiring = sim.hosts.values().any(|host| *host == Host::Expiring);
        if is_expiring {
            remove_toleration(sim);
        }
        // A volume is replaced only if a node can be spared. The operator has not read the corrected spec yet.
        let standbys = sim.resource.spec.synchronous_standbys;
        let needed = usize::try_from(standbys).expect("one or two") + 2;
        let has_class = sim.resource.spec.storage.storage_class_name.is_some();
        if (is_expiring || has_class) && sim.specified_nodes().len() < needed + 1 {
            let own = usize::try_from(sim.resource.spec.instances).expect("a few nodes");
            sim.patch(&json!({"instances": own.max(needed)}));
        }
    }

    /// Waits until the cluster has reached its spec. A spec that has really failed is tried again only on request.
    fn converge(&mut self) -> Result<(), Failure> {
        let is_reached = |walker: &Self| {
            walker.sim.has_written
                && walker.has_settled()
                && difference_from_spec(&walker.sim).is_none()
        };
        let awaits_request = |walker: &Self| {
            let cluster = &walker.sim.round().observation.cluster;
            let mut specs = cluster.wanted.iter().map(|name| cluster.desired_for(name));
            let failed = &walker.checks.failed_specs;
            specs.any(|spec| spec.trial.is_rolled_back() && failed.contains(&spec.built_from))
                && walker.idle_steps >= PAUSES_MS.len()
        };
        let is_over = |walker: &Self| is_reached(walker) || awaits_request(walker);
        if self.run_until(CONVERGENCE_SECONDS, is_over)? && !is_reached(self) {
            self.announce("the spec has failed before");
            retry_spec(&mut self.sim);
            self.run_until(CONVERGENCE_SECONDS, is_reached)?;
        }
        if is_reached(self) {
            return Ok(());
        }
        let difference = difference_from_spec(&self.sim).unwrap_or("no writes".into());
        Check::SpecIsReached.fail(format!("{difference}; {}", describe(&self.sim)))
    }

    /// Steps for `seconds`, or until `is_over`. Returns whether it is.
    fn run_until(
        &mut self,
        seconds: u64,
        is_over: impl Fn(&Self) -> bool,
    ) -> Result<bool, Failure> {
        let end_ms = self.sim.now().as_millis() + seconds * 1_000;
        while let Some(left_ms @ 1..) = end_ms.checked_sub(self.sim.now().as_millis()) {
            let mut pause_ms = PAUSES_MS[self.idle_steps.min(PAUSES_MS.len() - 1)];
            if self.checks.is_timing(&self.sim) {
                pause_ms = pause_ms.min(RESOLUTION_MS - STEP_MS);
            }
            self.sim
                .advance(pause_ms.min(left_ms.saturating_sub(STEP_MS)));
            self.step()?;
            if is_over(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn step(&mut self) -> Result<(), Failure> {
        let before = self.fingerprint();
        let delay_ms = SLOW_API_MS * u64::from(self.walk.has(SlowApi));
        let sim = &mut self.sim;
        sim.advance(delay_ms);
        sim.backups.report = archiver::report(sim, self.walk.has(FailingBackups));
        let acknowledged = sim.acknowledged.len();
        // A pass that goes on after a view write has loaded the spec before the last event.
        let starts_pass = !sim.is_writing_view();
        sim.step();
        if starts_pass && sim.status_at == sim.now() {
            check_headline(sim)?;
        }
        let is_idle = self.fingerprint() == before;
        self.idle_steps = if is_idle { self.idle_steps + 1 } else { 0 };
        let step_ms = STEP_MS + delay_ms;
        (self.checks).after_step(&self.sim, acknowledged, step_ms)
    }

    /// What changes with any progress. The plan would not do, because it also changes with the time.
    fn fingerprint(&self) -> u64 {
        let sim = &self.sim;
        let hasher = &mut DefaultHasher::new();
        let epoch = sim.view.as_ref().map(|view| view.spec.epoch);
        (
            sim.counter,
            epoch,
            self.sim.has_written,
            &sim.status().phase,
        )
            .hash(hasher);
        for pod in sim.pods.values() {
            (
                pod.terminating_steps,
                pod.deleting_since.is_some(),
                &pod.host,
            )
                .hash(hasher);
        }
        for pvc in sim.pvcs.values() {
            (pvc.bytes, pvc.deleting).hash(hasher);
        }
        hasher.finish()
    }
}

/// Applies `patch` unless the API server would refuse the result, and returns whether it did.
fn try_patch(sim: &mut Sim, patch: &Value) -> bool {
    let mut spec = json!(sim.resource.spec);
    merge(&mut spec, patch);
    // Only the operator checks these fields.
    merge(
        &mut spec,
        &json!({"podTemplate": null, "maintenance": {"windows": []}}),
    );
    let mut resource = sim.resource.clone();
    resource.spec = serde_json::from_value(spec).expect("a spec");
    let mut operator = Operator::default();
    operator.load_spec(&resource, None, None);
    let is_valid = operator.reconciler.spec().error().is_none();
    if is_valid {
        sim.patch(patch);
    }
    is_valid
}
