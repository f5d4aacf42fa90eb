//! The state of the simulation and its event loop.

mod control;
mod dialer;
mod driver;
mod event;
mod forwarding;
mod groups;
mod process;
mod publisher;
mod snapshots;
mod storage;
mod streams;
mod subscriber;

pub use event::{Command, Event, NodeEvent, Packet, Push};
pub use process::{Placement, Process, Stream};

use self::groups::GroupState;
use crate::api::{Api, Response};
use crate::disk::Volume;
use crate::failure::Failure;
use crate::faults::Faults;
use crate::history::History;
use crate::invariants::Invariant;
use crate::kube::Hosts;
use crate::mutant::AnyMutant;
use crate::net::{End, Network};
use crate::operator::Operator;
use crate::profile::Profile;
use crate::queue::Queue;
use crate::report::FaultKind;
use crate::report::Report;
use crate::rng::Rng;
use crate::time::{SECOND, Time};
use crate::workload::{Clients, Workload, WorkloadEvent};

/// Identifies one node process. A restarted container gets a new `ProcRef`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcRef {
    /// Index into `World::procs`.
    pub slot: usize,
    /// Unique across all processes.
    pub run: u64,
}

/// The entire simulated system.
pub struct World<W: Workload> {
    pub now: Time,
    pub rng: Rng,
    queue: Queue<Event<W::Event>>,
    pub profile: Profile,
    pub net: Network,
    pub hosts: Hosts,
    /// All volumes, including destroyed ones.
    pub volumes: Vec<Volume<W::Image>>,
    /// The running node processes. Slots are reused.
    pub procs: Vec<Option<Box<Process<W>>>>,
    /// Number of node processes started so far.
    pub runs: u64,
    pub api: Api,
    pub operators: Vec<Operator>,
    pub clients: Clients,
    pub workload: W,
    pub history: History,
    /// The state of each group of the profile.
    pub groups: Vec<GroupState>,
    pub faults: Faults,
    pub mutant: Option<AnyMutant>,
    /// A scenario is running, so the administrator approves no recovery on their own.
    pub in_scenario: bool,
    pub report: Report,
    /// Print the event log as it is written.
    pub verbose: bool,
    recent: std::collections::VecDeque<String>,
    /// Events for paused processes, in order.
    deferred: Vec<Event<W::Event>>,
    /// The times at which paused processes resume.
    resume_times: std::collections::BTreeSet<Time>,
}

impl<W: Workload> World<W> {
    /// A world at time zero. Nothing happens in it until events are scheduled.
    pub fn new(seed: u64, mut rng: Rng, profile: Profile, mutant: Option<AnyMutant>) -> Self {
        let hosts = Hosts::new(&profile, &mut rng);
        let operators = (0..2)
            .map(|which| Operator::new(which, which % profile.hosts))
            .collect();
        let mut world = Self {
            now: 0,
            queue: Queue::default(),
            net: Network::new(&profile),
            hosts,
            volumes: Vec::new(),
            procs: Vec::new(),
            runs: 0,
            api: Api::new(&profile, W::INTERFACE),
            operators,
            clients: Clients::default(),
            workload: W::new(&profile, mutant, &mut rng),
            history: History::default(),
            groups: vec![GroupState::default(); profile.groups.len()],
            faults: Faults::new(&profile),
            mutant,
            in_scenario: false,
            report: Report::new(seed),
            verbose: false,
            recent: std::collections::VecDeque::new(),
            deferred: Vec::new(),
            resume_times: std::collections::BTreeSet::new(),
            rng,
            profile,
        };
        let drift = if world.profile.excessive_drift {
            FaultKind::ExcessiveClockDrift
        } else {
            FaultKind::ClockDrift
        };
        world.report.fault(drift);
        world
    }

    /// Starts the operators, clients and node controller.
    pub fn start(&mut self) {
        self.schedule(0, Event::OperatorStarts(0));
        self.schedule(SECOND / 2, Event::OperatorStarts(1));
        for client in 0..self.profile.clients {
            self.schedule(SECOND, Event::Client(client));
        }
        W::start(self);
        self.schedule(5 * SECOND, Event::HostCheck);
    }

    /// The site of the API server.
    pub fn api_site(&self) -> usize {
        self.profile.hosts
    }

    /// The site of the clients.
    pub fn client_site(&self) -> usize {
        self.profile.hosts + 1
    }

    /// Schedules `event` after a delay.
    pub fn schedule(&mut self, after: Time, event: Event<W::Event>) {
        self.queue.push(self.now + after, event);
    }

    /// Schedules `event` at time `at`, or now if that has passed.
    pub fn schedule_at(&mut self, at: Time, event: Event<W::Event>) {
        self.queue.push(at.max(self.now), event);
    }

    /// Appends a line to the event log, whose tail is shown on a failure.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        const KEPT: usize = 400;
        let line = format!("{:>12.6} {}", crate::time::seconds(self.now), line());
        if self.verbose {
            eprintln!("{line}");
        }
        if self.recent.len() == KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(line);
    }

    /// Aborts the run because `invariant` is violated.
    pub fn violated(&self, invariant: Invariant, message: String) -> ! {
        let mut lines: Vec<String> = self.recent.iter().cloned().collect();
        lines.extend(self.describe());
        let failure = Failure {
            seed: self.report.seed,
            invariant: Some(invariant),
            message,
            context: lines.join("\n"),
        };
        failure.raise()
    }

    /// The state of all nodes, objects and operators, for failure reports.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = vec![format!("profile: {:?}", self.profile)];
        for process in self.procs.iter().flatten() {
            let now = process.clock.at(self.now);
            lines.push(format!(
                "{}: {:?}",
                process.node,
                process.replica.status(now)
            ));
            let subscription = process.replica.subscription(now);
            lines.extend(
                subscription.map(|subscription| format!("{}: {subscription:?}", process.node)),
            );
        }
        lines.push(format!("recorded: {:?}", self.api.recorded()));
        for (name, pod) in self.api.objects.pods.iter() {
            lines.push(format!("pod {name}: {pod:?}"));
        }
        for (name, pvc) in self.api.objects.pvcs.iter() {
            lines.push(format!("PVC {name}: {pvc:?}"));
        }
        for operator in &self.operators {
            lines.push(operator.describe());
        }
        lines
    }

    /// The process, if it is still running.
    pub fn proc(&self, proc: ProcRef) -> Option<&Process<W>> {
        let process = self.procs.get(proc.slot)?.as_deref()?;
        (process.run == proc.run).then_some(process)
    }

    /// The process, if it is still running.
    pub fn proc_mut(&mut self, proc: ProcRef) -> Option<&mut Process<W>> {
        let process = self.procs.get_mut(proc.slot)?.as_deref_mut()?;
        (process.run == proc.run).then_some(process)
    }

    /// All running node processes.
    pub fn running(&self) -> impl Iterator<Item = (ProcRef, &Process<W>)> {
        self.procs.iter().enumerate().filter_map(|(slot, process)| {
            let process = process.as_deref()?;
            let run = process.run;
            Some((ProcRef { slot, run }, process))
        })
    }

    /// Processes all events before time `end`.
    pub fn run_until(&mut self, end: Time) {
        while self.queue.next_at().is_some_and(|at| at < end) {
            self.run_one();
        }
        self.now = self.now.max(end);
    }

    /// Processes the next event.
    pub fn run_one(&mut self) {
        let Some((at, sequence, event)) = self.queue.pop() else {
            self.violated(Invariant::Liveness, "the event queue is empty".into());
        };
        self.now = at;
        self.report.events += 1;
        self.report
            .mark(at ^ sequence.rotate_left(32) ^ event.kind());
        // Events deferred for a process that resumes now come first.
        if self.resume_times.first().is_some_and(|wake| *wake <= at) {
            self.requeue_deferred();
            self.schedule(0, event);
            return;
        }
        if let Some(until) = self.recipient_paused_until(&event) {
            self.deferred.push(event);
            if until < Time::MAX && self.resume_times.insert(until) {
                self.schedule_at(until, Event::Resume);
            }
            return;
        }
        self.dispatch(event);
    }

    /// Requeues all deferred events in order. Those for a process that is still paused are deferred
    /// again.
    pub fn requeue_deferred(&mut self) {
        while self
            .resume_times
            .first()
            .is_some_and(|wake| *wake <= self.now)
        {
            self.resume_times.pop_first();
        }
        for event in std::mem::take(&mut self.deferred) {
            self.schedule(0, event);
        }
    }

    /// When the event's recipient resumes, if it is paused.
    fn recipient_paused_until(&self, event: &Event<W::Event>) -> Option<Time> {
        let proc = match event {
            Event::Node(proc, _) | Event::PeerView(proc, _) => *proc,
            Event::Workload(event) => event.recipient()?,
            Event::Deliver { conn, side, .. } => {
                let conn = self.net.conns.get(conn)?;
                return self.end_paused_until(conn.ends[1 - side]);
            }
            Event::Closed { end, .. } => return self.end_paused_until(*end),
            Event::Operator { which, .. } => return self.operators[*which].resumes_at(self.now),
            Event::ApiResponse(id, _) | Event::ApiTimeout(id) => {
                let caller = self.api.caller(*id)?;
                return self.operators[caller].resumes_at(self.now);
            }
            _ => return None,
        };
        self.end_paused_until(End::Node(proc))
    }

    fn end_paused_until(&self, end: End) -> Option<Time> {
        match end {
            End::Node(proc) => {
                let until = self.proc(proc)?.paused_until;
                (until > self.now).then_some(until)
            }
            End::Operator { which, .. } => self.operators[which].resumes_at(self.now),
        }
    }

    fn dispatch(&mut self, event: Event<W::Event>) {
        match event {
            Event::Deliver { conn, side, packet } => self.deliver(conn, side, *packet),
            Event::Retransmit { conn, side } => self.retransmit(conn, side),
            Event::Closed { conn, end } => self.on_closed(conn, end),
            Event::Node(proc, event) => self.node_event(proc, event),
            Event::PeerView(proc, view) => self.on_peer_view(proc, *view),
            Event::Operator { which, run, event } => self.operator_event(which, run, event),
            Event::OperatorStarts(which) => self.start_operator(which),
            Event::ApiCall(id, call) => self.on_api_call(id, *call),
            Event::ApiResponse(id, response) => self.on_api_response(id, *response),
            Event::ApiTimeout(id) => self.on_api_response(id, Response::Timeout),
            Event::Cache(which, run, update) => self.cache_update(which, run, *update),
            Event::Kubelet(host) => self.kubelet(host),
            Event::ContainerStarts { host, uid, serial } => {
                self.start_container(host, &uid, serial);
            }
            Event::PodKilled { host, uid } => self.kill_pod(host, &uid),
            Event::Schedule => self.schedule_pods(),
            Event::HostCheck => self.host_check(),
            Event::ServiceChanged => {
                let slice = self.api.objects.slice.as_ref();
                let target = slice.and_then(|(target, _)| target.as_ref());
                self.clients.service = target.map(|(_, ip)| *ip);
            }
            Event::Client(which) => W::step_client(self, which),
            Event::Workload(event) => W::on_event(self, event),
            Event::Fault(fault) => self.on_fault_event(fault),
            Event::DrawFault => self.draw_fault(),
            Event::Admin => self.admin_step(),
            Event::Resume => self.requeue_deferred(),
        }
    }
}
