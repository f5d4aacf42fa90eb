//! The simulated storage nodes: their roles, views, replication and scrubs.

use std::collections::BTreeSet;

use standby_core::{Index, Micros, NodeId, Position, View};
use standby_operator_core::model::{NodeRole, ScrubPass};
use standby_operator_core::reconciler::NodeCommands;

use super::state::Process;
use super::{Sim, Volume, Write};
use crate::support::damaged;

/// The number of steps that a scrub takes.
const SCRUB_STEPS: u64 = 3;

impl Volume {
    /// Whether this volume's node can replicate to the node of `other`. A resync reads every file,
    /// so it fails if one is damaged.
    fn feeds(&self, other: &Self) -> bool {
        !self.refused && !other.refused && (!other.log.is_empty() || self.damaged_at.is_none())
    }

    /// Reads every file of the volume `id`, and reports any damage.
    fn verify(&mut self, id: &str, now: Micros) {
        if self.damaged_at.is_some() {
            self.found_at.get_or_insert(now);
            self.scrub.findings = damaged(id).findings;
            id.clone_into(&mut self.scrub.damage_id);
        }
    }
}

impl Sim {
    pub fn id(&self, name: &str) -> Option<NodeId> {
        let volume = self.pvcs.get(name)?.volume.clone()?;
        Some(NodeId::new(name, volume))
    }

    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.get(self.pvcs.get(name)?.volume.as_ref()?)
    }

    pub fn volume_mut(&mut self, name: &str) -> &mut Volume {
        let id = self.pvcs[name].volume.as_ref();
        let volume = id.and_then(|id| self.volumes.get_mut(id));
        volume.expect("the node has a volume")
    }

    /// The node's volume, if a running process uses it.
    pub fn disk(&self, name: &str) -> Option<&Volume> {
        self.process(name).and(self.volume(name))
    }

    /// The node's volume, if the operator can reach a process that uses it.
    pub(super) fn reachable_disk(&self, name: &str) -> Option<&Volume> {
        self.disk(name).filter(|_| !self.partitioned.contains(name))
    }

    pub fn process(&self, name: &str) -> Option<&Process> {
        self.pods.get(name)?.process.as_ref()
    }

    pub fn process_mut(&mut self, name: &str) -> &mut Process {
        let pod = self.pods.get_mut(name);
        let process = pod.and_then(|pod| pod.process.as_mut());
        process.expect("the node is running")
    }

    pub fn running_nodes(&self) -> Vec<String> {
        let running = self.pods.iter().filter(|(_, pod)| pod.process.is_some());
        running.map(|(name, _)| name.clone()).collect()
    }

    /// Whether the node's pod, or else its PVC, was created for a node that never takes over.
    pub(super) fn is_subscriber(&self, name: &str) -> bool {
        match self.pods.get(name) {
            Some(pod) => pod.never_promoted,
            None => self.pvcs[name].never_promoted,
        }
    }

    pub fn role(&self, name: &str) -> NodeRole {
        let (Some(process), Some(disk)) = (self.process(name), self.disk(name)) else {
            return NodeRole::Unassigned;
        };
        match &disk.adopted {
            _ if self.is_subscriber(name) => NodeRole::Follower,
            None => NodeRole::Unassigned,
            Some(_) if disk.refused => NodeRole::Unassigned,
            Some(view) if Some(&view.primary) != self.id(name).as_ref() => NodeRole::Follower,
            Some(_) if !process.may_lead => NodeRole::Restarted,
            Some(_) if process.stepped_down => NodeRole::SteppedDown,
            Some(_) => NodeRole::Primary,
        }
    }

    /// Whether a follower is connected to its primary: both are running in the same view.
    pub(super) fn linked(&self, primary: &NodeId, follower: &NodeId) -> bool {
        let (Some(source), Some(target)) = (self.disk(&primary.name), self.disk(&follower.name))
        else {
            return false;
        };
        let is_candidate = |node: &NodeId| {
            self.id(&node.name).as_ref() == Some(node) && !self.is_subscriber(&node.name)
        };
        is_candidate(primary)
            && is_candidate(follower)
            && !self.are_separated(&primary.name, &follower.name)
            && source.adopted.is_some()
            && source.adopted == target.adopted
            && source.feeds(target)
    }

    /// Whether a partition runs between two nodes.
    pub(super) fn are_separated(&self, one: &str, other: &str) -> bool {
        self.isolated.contains(one) != self.isolated.contains(other)
    }

    /// Whether the follower has no space for the writes that the primary admits.
    pub(super) fn cannot_append(&self, primary: &str, follower: &str) -> bool {
        self.is_disk_full(follower) && !self.is_full(primary)
    }

    pub(super) fn follows_or_leads(&self, name: &str) -> bool {
        match self.role(name) {
            NodeRole::Primary => true,
            NodeRole::Follower if self.is_subscriber(name) => true,
            NodeRole::Follower => {
                let id = self.id(name).expect("a follower has a volume");
                self.linked(&self.adopted_view(name).primary, &id)
            }
            _ => false,
        }
    }

    fn adopted_view(&self, name: &str) -> &View {
        let view = self.volume(name).and_then(|volume| volume.adopted.as_ref());
        view.expect("the node has a role")
    }

    /// The nodes whose acknowledgement the primary `name` needs.
    pub(super) fn awaited_by(&self, name: &str) -> BTreeSet<NodeId> {
        let process = self.process(name).expect("the node is primary");
        &self.adopted_view(name).synchronous | &process.awaited
    }

    /// Delivers the operator's commands to every node that it reaches.
    pub(super) fn command_nodes(&mut self, commands: &NodeCommands) {
        for name in self.running_nodes() {
            let own = commands.for_node(&name, ());
            if self.partitioned.contains(&name) || own.push.is_none() {
                continue;
            }
            let refuses_clients = commands.refuses_clients(self.spec(), &name);
            let process = self.process_mut(&name);
            process.refuses_clients = refuses_clients.unwrap_or(process.refuses_clients);
            process.feed_config = commands.feed.get(&name).cloned().unwrap_or_default();
            process.scrub_requests.clone_from(&commands.scrub_requests);
            process.users.clone_from(&commands.users);
            let Some(view) = commands.view_for(&name) else {
                continue;
            };
            assert!(!self.is_subscriber(&name), "V12: {name} must get no view");
            self.adopt(&name, view);
            let epoch = self.volume_mut(&name).epoch();
            let is_primary = epoch == view.epoch && self.id(&name).as_ref() == Some(&view.primary);
            let process = self.process_mut(&name);
            if is_primary {
                process.awaited.extend(commands.await_nodes.iter().cloned());
            }
            process.stepped_down |= own.step_down == Some(epoch);
        }
    }

    fn adopt(&mut self, name: &str, view: &View) {
        let volume = self.volume_mut(name);
        if view.epoch <= volume.epoch() || volume.refused || volume.cluster != view.cluster_id.0 {
            return;
        }
        let previous = volume.adopted.replace(view.clone());
        let process = self.process_mut(name);
        // A new run must not lead an epoch in which an earlier run may have written (V3).
        let led_previous_epoch = process.may_lead
            && previous.is_some_and(|previous| {
                previous.primary == view.primary && previous.epoch.next() == view.epoch
            });
        let is_named_run = view.run.is_empty() || view.run == process.run_id();
        process.may_lead = is_named_run && (led_previous_epoch || !view.can_acknowledge());
        process.stepped_down = false;
        process.awaited.clear();
        process.in_sync.clear();
    }

    /// Sends a write to every primary, and returns it if one acknowledges it.
    pub fn write(&mut self) -> Option<Write> {
        let mut acknowledged = None;
        for name in self.running_nodes() {
            if self.role(&name) == NodeRole::Primary {
                acknowledged = self.write_to(&name).or(acknowledged);
            }
        }
        self.has_written = acknowledged.is_some();
        if self.has_written {
            self.written_at = self.now();
        }
        match acknowledged {
            Some(_) => self.writes.succeeded += 1,
            None => self.writes.blocked += 1,
        }
        acknowledged
    }

    /// The write is acknowledged if all awaited nodes accept it. Followers catch up either way.
    fn write_to(&mut self, name: &str) -> Option<Write> {
        let primary = self.id(name).expect("the node is primary");
        let source = self.disk(name).expect("the node is primary");
        let view = self.adopted_view(name);
        let awaited = self.awaited_by(name);
        let is_stuck =
            |node: &NodeId| self.linked(&primary, node) && self.cannot_append(name, &node.name);
        let is_blocked = awaited.iter().any(is_stuck);
        let responds = |node: &&NodeId| {
            self.linked(&primary, node) && !self.muted.contains_key(&node.name) && !is_stuck(node)
        };
        let in_sync: Vec<NodeId> = awaited.iter().filter(responds).cloned().collect();
        let mut log = source.log.clone();
        let is_accepted = view.can_acknowledge() && !self.is_full(name);
        let write = (is_accepted && in_sync.len() == awaited.len()).then(|| Write {
            position: Position::new(view.epoch, Index(log.len() as u64 + 1)),
            run: self.process(name).expect("the node is primary").run,
        });
        let is_fed = |other: &String| {
            if self.is_subscriber(other) {
                let disk = self.reachable_disk(other);
                return disk.is_some_and(|disk| source.feeds(disk));
            }
            let id = self.id(other).expect("the node is running");
            let is_resyncing = self.disk(other).is_some_and(|disk| disk.log.is_empty());
            self.linked(&primary, &id)
                && (!self.replicas_lag || is_resyncing || awaited.contains(&id))
        };
        let mut receivers = self.running_nodes();
        receivers
            .retain(|other| other == name || (is_fed(other) && !self.cannot_append(name, other)));
        if let Some(write) = write {
            self.check_nothing_lost(name, view, &log);
            log.push(write);
            self.acknowledged.clone_from(&log);
            self.apply_users(name);
        }
        for receiver in receivers {
            self.volume_mut(&receiver).log.clone_from(&log);
        }
        let now = self.now();
        let process = self.process_mut(name);
        process.in_sync.extend(in_sync);
        process.blocked_since = is_blocked.then(|| process.blocked_since.unwrap_or(now));
        write
    }

    /// The number of volumes that have a view and every acknowledged write.
    pub fn copies(&self) -> usize {
        let volumes = self.volumes.values();
        volumes
            .filter(|volume| volume.adopted.is_some() && volume.log == self.acknowledged)
            .count()
    }

    pub fn is_intact(&self) -> bool {
        let mut volumes = self.volumes.values();
        volumes.all(|volume| volume.damaged_at.is_none())
    }

    /// Lets the node read its whole volume, and so find any damage.
    pub fn verify(&mut self, name: &str) {
        let now = self.now();
        let id = self.id(name).expect("the node has a volume");
        self.volume_mut(name).verify(&id.volume.0, now);
    }

    /// Advances the scrub of every reachable node.
    pub(super) fn run_scrubs(&mut self) {
        if self.is_intact() {
            return;
        }
        let mut names = self.running_nodes();
        let is_empty = |name: &String| self.disk(name).is_some_and(|disk| disk.log.is_empty());
        let is_any_resyncing = names.iter().any(is_empty);
        names.retain(|name| !self.partitioned.contains(name));
        for name in names {
            if is_any_resyncing && self.role(&name) == NodeRole::Primary {
                self.verify(&name);
            }
            let requests = self.process_mut(&name).scrub_requests.clone();
            let scrub = &mut self.volume_mut(&name).scrub;
            let request = requests
                .into_iter()
                .find(|request| !scrub.has_answered(request));
            // A pass runs to its end even if its request is withdrawn.
            if request.is_none() && scrub.pass.is_none() {
                continue;
            }
            scrub.pass.get_or_insert_default().verified_bytes += 1;
            let is_over = |pass: &mut ScrubPass| pass.verified_bytes == SCRUB_STEPS;
            if scrub.pass.take_if(is_over).is_some() {
                scrub.answered.extend(request);
                self.verify(&name);
            }
            self.changed = true;
        }
    }
}
