//! The simulated storage nodes: their roles, views and replication.

use std::collections::BTreeSet;

use standby_core::{Epoch, NodeId};
use standby_operator_core::model::NodeRole;

use super::groups::is_member;
use super::{Host, Process, Sim, Volume};

impl Volume {
    /// Whether this volume's node can replicate to the node of `other`. A resync reads every file,
    /// so it fails if one is damaged.
    fn feeds(&self, other: &Self) -> bool {
        !self.refused && !other.refused && (other.entries > 0 || self.damaged_at.is_none())
    }
}

impl Sim {
    pub(super) fn id(&self, name: &str) -> Option<NodeId> {
        let volume = self.pvcs.get(name)?.volume.clone()?;
        Some(NodeId::new(name, volume))
    }

    /// The node's volume, if a running process uses it.
    pub(super) fn disk(&self, name: &str) -> Option<&Volume> {
        self.process(name)?;
        self.volumes.get(self.pvcs.get(name)?.volume.as_ref()?)
    }

    /// The node's volume, if the operator can reach a process that uses it.
    pub(super) fn reachable_disk(&self, name: &str) -> Option<&Volume> {
        self.disk(name).filter(|_| !self.partitioned.contains(name))
    }

    pub(super) fn process(&self, name: &str) -> Option<&Process> {
        let pod = self.pods.get(name)?;
        let down = pod
            .host
            .as_ref()
            .is_none_or(|host| matches!(self.hosts[host], Host::Down(_) | Host::Gone(_)));
        pod.process.as_ref().filter(|_| !down)
    }

    pub(super) fn role(&self, name: &str) -> NodeRole {
        let (Some(process), Some(disk)) = (self.process(name), self.disk(name)) else {
            return NodeRole::Unassigned;
        };
        match &disk.adopted {
            None => NodeRole::Unassigned,
            Some(_) if disk.refused => NodeRole::Unassigned,
            Some(view) if Some(&view.primary) != self.id(name).as_ref() => NodeRole::Follower,
            Some(_) if !process.adopted_by_this_run => NodeRole::Restarted,
            Some(_) if process.stepped_down => NodeRole::SteppedDown,
            Some(_) => NodeRole::Primary,
        }
    }

    /// Whether a follower is connected to its primary: both are running in the same view.
    pub(super) fn linked(&self, primary: &NodeId, follower: &NodeId) -> bool {
        let is = |node: &NodeId| self.id(&node.name).as_ref() == Some(node);
        let (Some(p), Some(f)) = (self.disk(&primary.name), self.disk(&follower.name)) else {
            return false;
        };
        is(primary) && is(follower) && p.adopted.is_some() && p.adopted == f.adopted && p.feeds(f)
    }

    pub(super) fn follows_or_leads(&self, name: &str) -> bool {
        let Some(id) = self.id(name) else {
            return false;
        };
        if is_member(name) {
            return true;
        }
        match self.role(name) {
            NodeRole::Primary => true,
            NodeRole::Follower => self
                .disk(name)
                .and_then(|disk| disk.adopted.as_ref())
                .is_some_and(|view| self.linked(&view.primary, &id)),
            _ => false,
        }
    }

    pub(super) fn push(&mut self, await_nodes: &BTreeSet<NodeId>) {
        let Some(recorded) = self.recorded.clone() else {
            return;
        };
        let names: Vec<String> = self.pods.keys().cloned().collect();
        for name in names {
            let Some(disk) = self.reachable_disk(&name).filter(|_| !is_member(&name)) else {
                continue;
            };
            let newer = disk
                .adopted
                .as_ref()
                .is_none_or(|view| view.epoch < recorded.epoch);
            let ours = disk.cluster == recorded.cluster_id.0 && !disk.refused;
            let disk_view = disk.adopted.clone();
            let volume = self.pvcs[&name]
                .volume
                .clone()
                .expect("the node is running");
            let id = self.id(&name);
            if newer && ours {
                self.volumes
                    .get_mut(&volume)
                    .expect("the volume exists")
                    .adopted = Some(recorded.clone());
                // A new run must not lead an epoch in which an earlier run may have written (V3).
                let led_previous_epoch = disk_view.is_some_and(|view| {
                    view.primary == recorded.primary && view.epoch.next() == recorded.epoch
                });
                let to_lead = id.as_ref() == Some(&recorded.primary) && recorded.can_acknowledge();
                let process = self.running(&name);
                let leads = process.adopted_by_this_run && led_previous_epoch;
                process.adopted_by_this_run = leads || !to_lead;
                process.stepped_down = false;
                process.awaited.clear();
                process.completed.clear();
            }
            let adopted = self.volumes[&volume].adopted.as_ref() == Some(&recorded);
            if adopted && id.as_ref() == Some(&recorded.primary) {
                self.running(&name)
                    .awaited
                    .extend(await_nodes.iter().cloned());
            }
        }
    }

    fn running(&mut self, name: &str) -> &mut Process {
        let pod = self.pods.get_mut(name).expect("the node is running");
        pod.process.as_mut().expect("the node is running")
    }

    pub(super) fn step_down(&mut self, name: &str, epoch: Epoch) {
        let adopted = self
            .reachable_disk(name)
            .and_then(|disk| disk.adopted.as_ref());
        if adopted.is_some_and(|view| view.epoch == epoch) {
            self.running(name).stepped_down = true;
        }
    }

    /// Sends one write to every primary. It is acknowledged if all awaited nodes accept it, and
    /// followers catch up either way.
    pub(super) fn write(&mut self) {
        let mut succeeded = false;
        let names: Vec<String> = self.pods.keys().cloned().collect();
        for name in names {
            if self.role(&name) != NodeRole::Primary {
                continue;
            }
            let primary = self.id(&name).expect("the node is primary");
            let view = self
                .disk(&name)
                .and_then(|disk| disk.adopted.clone())
                .expect("the node is primary");
            let waited = self.waits_for(&primary);
            let entries = self.disk(&name).expect("the node is primary").entries;
            let followers: Vec<NodeId> = self
                .pvcs
                .keys()
                .filter_map(|name| self.id(name))
                .filter(|node| self.linked(&primary, node))
                .collect();
            let acknowledges =
                |node: &NodeId| followers.contains(node) && !self.muted.contains_key(&node.name);
            let complete: Vec<NodeId> =
                waited.iter().filter(|n| acknowledges(n)).cloned().collect();
            let all = complete.len() == waited.len();
            let next = if view.can_acknowledge() && all {
                assert_eq!(
                    entries, self.acknowledged,
                    "{name} acknowledges a write while missing earlier ones:\n{}",
                    self.text
                );
                succeeded = true;
                self.acknowledged += 1;
                self.acknowledged
            } else {
                entries
            };
            let receives = |node: &&NodeId| !self.replicas_lag || waited.contains(node);
            let members = self.subscribers(&name);
            let all = followers.iter().filter(receives).chain(&members);
            for node in all.chain([&primary]) {
                let entries = &mut self
                    .volumes
                    .get_mut(&node.volume.0)
                    .expect("the node is running")
                    .entries;
                *entries = next;
            }
            let process = self.running(&name);
            process.completed.extend(complete);
        }
        if succeeded {
            self.writes.0 += 1;
        } else {
            self.writes.1 += 1;
        }
    }

    /// The group members that receive the entries of `primary`.
    fn subscribers(&self, primary: &str) -> Vec<NodeId> {
        let source = self.disk(primary).expect("the node is primary");
        let is_fed = |name: &&String| self.reachable_disk(name).is_some_and(|it| source.feeds(it));
        let members = self.pods.keys().filter(|name| is_member(name));
        let fed = members.filter(is_fed);
        fed.filter_map(|name| self.id(name)).collect()
    }

    /// The number of volumes that hold every acknowledged write.
    pub(super) fn copies(&self) -> usize {
        self.volumes
            .values()
            .filter(|volume| volume.entries == self.acknowledged && volume.adopted.is_some())
            .count()
    }
}
