//! The two operator replicas: leader election, caches and the cluster's actor. All decisions come
//! from `standby-operator-core`.

mod actor;
mod background;
mod calls;
mod election;
mod monitor;
mod observe;
mod stream;

use std::collections::BTreeMap;
use std::rc::Rc;

use standby_api::{StandbyCluster, StandbyViewSpec};
use standby_core::Micros;
use standby_operator_core::election::Election;
use standby_operator_core::reconciler::ApiTimeout;

pub use actor::Actor;

use crate::api::{HostObject, Pod, Purpose, Pvc, Response};
use crate::net::End;
use crate::report::FaultKind;
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, World};

/// A watch event with the full state of one kind. The first field is a sequence number.
#[derive(Clone, Debug)]
pub enum CacheUpdate {
    Pods(u64, Rc<BTreeMap<String, Pod>>),
    Pvcs(u64, Rc<BTreeMap<String, Pvc>>),
    Hosts(u64, Rc<Vec<HostObject>>),
    Cluster(u64, Rc<StandbyCluster>),
    /// The recorded view.
    View(u64, Option<Rc<StandbyViewSpec>>),
    /// The resourceVersion of the read-write EndpointSlice.
    Slice(u64, Option<u64>),
}

/// An operator's watch caches, each with the sequence number of its last update.
#[derive(Debug, Default)]
pub struct Cache {
    pods: (u64, Rc<BTreeMap<String, Pod>>),
    pvcs: (u64, Rc<BTreeMap<String, Pvc>>),
    hosts: (u64, Rc<Vec<HostObject>>),
    cluster: (u64, Option<Rc<StandbyCluster>>),
    view: (u64, Option<Rc<StandbyViewSpec>>),
    slice: (u64, Option<u64>),
}

impl Cache {
    fn take(&mut self, update: CacheUpdate) -> bool {
        match update {
            CacheUpdate::Pods(sequence, pods) if sequence >= self.pods.0 => {
                self.pods = (sequence, pods);
            }
            CacheUpdate::Pvcs(sequence, pvcs) if sequence >= self.pvcs.0 => {
                self.pvcs = (sequence, pvcs);
            }
            CacheUpdate::Hosts(sequence, hosts) if sequence >= self.hosts.0 => {
                self.hosts = (sequence, hosts);
            }
            CacheUpdate::Cluster(sequence, cluster) if sequence >= self.cluster.0 => {
                self.cluster = (sequence, Some(cluster));
            }
            CacheUpdate::View(sequence, view) if sequence >= self.view.0 => {
                self.view = (sequence, view);
            }
            CacheUpdate::Slice(sequence, version) if sequence >= self.slice.0 => {
                self.slice = (sequence, version);
            }
            _ => return false,
        }
        true
    }
}

/// An event addressed to an operator process.
#[derive(Clone, Debug)]
pub enum OperatorEvent {
    /// Lists all objects to populate the caches.
    List,
    /// Runs the next step of the leader election, unless a later timer has replaced this one.
    Election(Time),
    /// Starts a reconcile pass if one is due, unless a later timer has replaced this one.
    Reconcile(u64),
    /// Starts connecting to a node.
    Dial(String),
    /// A connection attempt completes or fails.
    Dialed(String, u64),
    /// Pings a node.
    Ping(String, u64),
    /// Applies the next background action.
    Background,
}

/// An operator replica.
#[derive(Debug)]
pub struct Operator {
    pub which: usize,
    /// Its holder identity in the Lease.
    pub name: String,
    pub host: usize,
    pub up: bool,
    /// Incremented on every restart.
    pub run: u64,
    /// The process is paused (SIGSTOP) until this time.
    pub paused_until: Time,
    pub cache: Cache,
    listed: bool,
    election: Election,
    api_timeout: ApiTimeout,
    lease_version: Option<u64>,
    /// When the election's next step is due, unless one is running.
    election_due: Option<Time>,
    /// While it follows, the host whose primaries it monitors.
    monitored_host: Option<String>,
    /// That host, while the primary on it is lost.
    silent_host: Option<String>,
    /// It considers itself the leader.
    pub leading: bool,
    /// Present while it runs.
    pub actor: Option<Box<Actor>>,
}

impl Operator {
    /// A replica that has not started yet.
    pub fn new(which: usize, host: usize) -> Self {
        Self {
            which,
            name: format!("operator-{which}"),
            host,
            up: false,
            run: 0,
            paused_until: 0,
            cache: Cache::default(),
            listed: false,
            election: Election::default(),
            api_timeout: ApiTimeout::default(),
            lease_version: None,
            election_due: None,
            monitored_host: None,
            silent_host: None,
            leading: false,
            actor: None,
        }
    }

    /// Whether it has stopped leading, but keeps its state.
    pub fn is_suspended(&self) -> bool {
        self.election.is_suspended()
    }

    /// When the process resumes, if it is paused.
    pub fn resumes_at(&self, now: Time) -> Option<Time> {
        (self.up && self.paused_until > now).then_some(self.paused_until)
    }

    /// Whether its cache has exactly these pods.
    pub fn has_pods(&self, pods: &Rc<BTreeMap<String, Pod>>) -> bool {
        Rc::ptr_eq(&self.cache.pods.1, pods)
    }

    /// A summary for failure reports.
    pub fn describe(&self) -> String {
        let plan = self.actor.as_ref().map(|actor| actor.describe());
        format!(
            "{} up {} leading {}: {}",
            self.name,
            self.up,
            self.leading,
            plan.unwrap_or_default()
        )
    }
}

impl<W: Workload> World<W> {
    /// The time on an operator's clock.
    pub fn operator_now(&self, which: usize) -> Micros {
        self.hosts.all[self.operators[which].host]
            .clock
            .at(self.now)
    }

    /// Schedules an event for the operator's current process.
    pub fn schedule_for_operator(&mut self, which: usize, after: Time, event: OperatorEvent) {
        let run = self.operators[which].run;
        self.schedule(after, Event::Operator { which, run, event });
    }

    /// The operator's current process as the end of a connection.
    pub fn operator_end(&self, which: usize) -> End {
        End::Operator {
            which,
            run: self.operators[which].run,
        }
    }

    pub(crate) fn start_operator(&mut self, which: usize) {
        let operator = &mut self.operators[which];
        if operator.up || !self.hosts.all[operator.host].up {
            return;
        }
        let fresh = Operator::new(which, operator.host);
        let run = operator.run + 1;
        *operator = Operator {
            up: true,
            run,
            actor: Some(Box::default()),
            ..fresh
        };
        self.note(|| format!("operator {which} starts"));
        self.schedule_for_operator(which, 50 * MS, OperatorEvent::List);
        self.schedule_election(which, 60 * MS);
    }

    /// Terminates an operator process, and restarts it after `again` if that is set.
    pub fn kill_operator(&mut self, which: usize, again: Option<Time>) {
        if !self.operators[which].up {
            return;
        }
        self.note(|| format!("operator {which} exits"));
        let end = self.operator_end(which);
        let host = self.operators[which].host;
        if self.hosts.all[host].up {
            self.close_all_of(end);
        }
        let operator = &mut self.operators[which];
        operator.up = false;
        operator.leading = false;
        operator.actor = None;
        operator.paused_until = 0;
        if let Some(after) = again {
            self.schedule(after, Event::OperatorStarts(which));
        }
    }

    pub(crate) fn operator_event(&mut self, which: usize, run: u64, event: OperatorEvent) {
        if !self.operators[which].up || self.operators[which].run != run {
            return;
        }
        match event {
            OperatorEvent::List => self.list(which),
            OperatorEvent::Election(due) => self.election_step(which, due),
            OperatorEvent::Reconcile(stamp) => self.reconcile(which, stamp),
            OperatorEvent::Dial(pod) => self.dial_node(which, &pod),
            OperatorEvent::Dialed(pod, stamp) => self.on_dialed(which, &pod, stamp),
            OperatorEvent::Ping(pod, stamp) => self.ping(which, &pod, stamp),
            OperatorEvent::Background => self.apply_next_action(which),
        }
    }

    /// Populates the caches, or retries if the API server is unreachable.
    fn list(&mut self, which: usize) {
        let host = self.operators[which].host;
        let site = self.api_site();
        if !self.api.up || !self.net.reaches(host, site) {
            self.schedule_for_operator(which, SECOND, OperatorEvent::List);
            return;
        }
        for update in self.api.listed() {
            self.operators[which].cache.take(update);
        }
        self.operators[which].listed = true;
        self.wake(which);
    }

    /// Delivers a watch event, or postpones it while the watch is interrupted.
    pub(crate) fn cache_update(&mut self, which: usize, run: u64, update: CacheUpdate) {
        let operator = &self.operators[which];
        if !operator.up || operator.run != run {
            return;
        }
        let site = self.api_site();
        let stuck =
            self.api.watches_stuck || !self.api.up || self.net.is_blocked(site, operator.host);
        if stuck || operator.paused_until > self.now {
            let again = Event::Cache(which, run, Box::new(update));
            self.schedule(500 * MS, again);
            return;
        }
        if self.operators[which].cache.take(update) {
            self.wake(which);
        } else {
            self.report.fault(FaultKind::ReorderedWatchEvent);
        }
    }

    /// Routes an API server response.
    pub fn route_api_response(&mut self, which: usize, purpose: Purpose, response: Response) {
        match purpose {
            Purpose::ReadLease(_) | Purpose::WriteLease(_) => {
                self.on_election_response(which, purpose, response);
            }
            Purpose::Actor(call, timeout) => {
                self.on_actor_response(which, call, timeout, &response);
            }
        }
    }
}
