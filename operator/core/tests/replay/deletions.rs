//! The invariant for every plan that destroys a volume. It reads the simulated volumes, not the
//! operator's observation, so a wrong belief of the planner cannot satisfy it.

use standby_core::Micros;
use standby_operator_core::model::Action;
use standby_operator_core::plan::Plan;

use super::{Host, Sim, Volume};

impl Sim {
    /// The node's volume, unless its data is gone or unreadable whatever the operator does.
    pub(super) fn readable_volume(&self, name: &str) -> Option<&Volume> {
        let pvc = self.pvcs.get(name)?;
        let volume = self.volumes.get(pvc.volume.as_ref()?)?;
        let is_gone = |host| matches!(self.hosts[host], Host::Gone(_));
        let is_lost = (pvc.lost && self.process(name).is_none()) || volume.host.iter().any(is_gone);
        (!is_lost && !volume.refused).then_some(volume)
    }

    /// Checks the PVCs that the plan deletes, and the deleted PVCs whose last pod it deletes.
    pub(super) fn check_deletions(&mut self, plan: &Plan) {
        let mut destroyed = Vec::new();
        for planned in &plan.actions {
            match &planned.action {
                Action::DeletePvc { node, .. } => {
                    let view = self.recorded.as_ref();
                    assert!(
                        view.is_some_and(|view| !view.needs(node)),
                        "the PVC of {node} may hold the only copy of a write:\n{plan}\n{}",
                        self.text
                    );
                    self.deletions.push(format!("{node}: {}", planned.why));
                    destroyed.push(node);
                }
                Action::DeletePod { node, .. }
                    if self.pvcs.get(node).is_some_and(|pvc| pvc.deleting) =>
                {
                    destroyed.push(node);
                }
                _ => {}
            }
        }
        let others = self.pvcs.keys().filter(|name| !destroyed.contains(name));
        let remaining: Vec<&Volume> = others.filter_map(|it| self.readable_volume(it)).collect();
        for name in destroyed {
            if let Err(loss) = self.check_replaceable(name, &remaining) {
                panic!("{name} is destroyed, but {loss}:\n{plan}\n{}", self.text);
            }
        }
    }

    fn check_replaceable(&self, name: &str, remaining: &[&Volume]) -> Result<(), &'static str> {
        // A volume that seems lost may come back, so its writes count. Damage elsewhere is no reason
        // to keep it, because it cannot be a source.
        let pvc = &self.pvcs[name];
        let volume = pvc.volume.as_ref().map(|id| &self.volumes[id]);
        let Some(volume) = volume.filter(|it| it.entries > 0) else {
            return Ok(());
        };
        let mut copies = remaining.iter().filter(|it| it.entries >= volume.entries);
        if copies.clone().next().is_none() {
            return Err("no other volume has its writes");
        }
        // A pod of a deleted PVC can go without a primary, which could have reported damage.
        let is_informed = !pvc.deleting || self.reachable_disk(&self.primary()).is_some();
        if pvc.lost || self.readable_volume(name).is_none() || !is_informed {
            return Ok(());
        }
        // The operator must heed all damage that was found. In a repair, it must also find the
        // damage that is older than the finding. Later damage can strike after any verification.
        let members = self.cluster.groups.iter().flat_map(|it| &it.members);
        let is_wanted = members.chain(&self.cluster.wanted).any(|it| it == name);
        let repaired_since = volume.found_at.filter(|_| is_wanted && !pvc.deleting);
        let is_older = |at: Micros| repaired_since.is_some_and(|since| at <= since);
        if copies.any(|it| it.found_at.is_none() && !it.damaged_at.is_some_and(is_older)) {
            Ok(())
        } else {
            Err("every other copy is damaged")
        }
    }
}
