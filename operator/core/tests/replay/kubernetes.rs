//! The simulated API server, scheduler and kubelets.

use std::collections::BTreeSet;

use standby_core::Micros;
use standby_operator_core::model::{Action, NodeRole};
use standby_operator_core::spec::last_healthy::Revision;

use super::{Host, Pod, Process, Pvc, STEP, SWITCHOVER_STEPS, Sim, Volume};

impl Sim {
    /// Executes an action on pods or PVCs. Returns whether anything changed.
    pub(super) fn apply(&mut self, action: &Action) -> bool {
        let number = self.next_number();
        match action {
            Action::CreatePvc { node, bytes } => {
                let pvc = Pvc {
                    uid: format!("pvc-{number}"),
                    owned: !self.cluster.retain_volumes && !self.cluster.protected,
                    bytes: *bytes,
                    class: self.cluster.desired_for(node).storage_class.clone(),
                    incarnation: self.incarnation,
                    ..Pvc::default()
                };
                self.pvcs.entry(node.clone()).or_insert(pvc);
            }
            Action::CreatePod { node, revision } => {
                return self.create_pod(node, *revision, number);
            }
            Action::DeletePod {
                node,
                uid,
                force,
                replacement,
            } => {
                if !self.check_replacement(node, *replacement) {
                    return false;
                }
                let now = self.now;
                let Some(pod) = self.pods.get_mut(node).filter(|pod| pod.uid == *uid) else {
                    return false;
                };
                pod.deleting.get_or_insert(now);
                if *force {
                    self.pods.remove(node);
                }
            }
            Action::DeletePvc { node, uid, .. } => {
                if let Some(pvc) = self.pvcs.get_mut(node).filter(|pvc| pvc.uid == *uid) {
                    pvc.deleting = true;
                }
            }
            Action::ExpandPvc { node, bytes } => {
                self.pvcs
                    .get_mut(node)
                    .expect("the planner observed this PVC")
                    .bytes = *bytes;
            }
            Action::RecordPvcClass { .. } => unreachable!("every PVC here has its annotation"),
            Action::OwnPvc { node } => {
                self.pvcs
                    .get_mut(node)
                    .expect("the planner observed this PVC")
                    .owned = true;
            }
            Action::RetainPvcs { nodes } => {
                let mut changed = false;
                for node in nodes {
                    let pvc = self
                        .pvcs
                        .get_mut(node)
                        .expect("the planner observed this PVC");
                    changed |= std::mem::take(&mut pvc.owned);
                }
                return changed;
            }
            Action::LabelPod { .. } | Action::Release => return false,
            other => unreachable!("{other} is executed by the caller"),
        }
        true
    }

    fn create_pod(&mut self, node: &str, revision: Revision, number: u32) -> bool {
        let Some(built_from) = self.admit_pod(node, revision) else {
            return false;
        };
        let pod = Pod {
            uid: format!("{number}.1"),
            host: None,
            built_from,
            since: self.now,
            deleting: None,
            terminating_steps: 0,
            last_run: None,
            process: None,
            exit_unreported: false,
        };
        self.pods.entry(node.to_owned()).or_insert(pod);
        true
    }

    /// Lets the scheduler and kubelets act once. Returns whether any pod or PVC changed.
    pub(super) fn run_kubelets(&mut self) -> bool {
        let terminated = self.terminate_pods();
        let gone: Vec<String> = self
            .pvcs
            .iter()
            .filter(|(name, pvc)| pvc.deleting && !self.pods.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect();
        for name in &gone {
            if let Some(volume) = self.pvcs.remove(name).and_then(|pvc| pvc.volume) {
                self.volumes.remove(&volume);
            }
        }
        let started = self.start_pods();
        terminated || started || !gone.is_empty()
    }

    fn terminate_pods(&mut self) -> bool {
        let names: Vec<String> = self.pods.keys().cloned().collect();
        let mut changed = false;
        for name in names {
            let leads = matches!(self.role(&name), NodeRole::Primary | NodeRole::SteppedDown);
            let down = self.pods[&name]
                .host
                .as_ref()
                .is_some_and(|host| matches!(self.hosts[host], Host::Down(_) | Host::Gone(_)));
            let pod = self.pods.get_mut(&name).expect("the pod exists");
            if pod.deleting.is_none() || down {
                continue;
            }
            pod.terminating_steps += 1;
            changed = true;
            // A terminating primary waits for its successor.
            if !leads || pod.terminating_steps > SWITCHOVER_STEPS {
                self.pods.remove(&name);
            }
        }
        changed
    }

    fn start_pods(&mut self) -> bool {
        let names: Vec<String> = self.pods.keys().cloned().collect();
        let mut changed = false;
        for name in names {
            changed |= self.try_start(&name);
        }
        changed
    }

    /// Schedules a pod and starts its container if possible. Returns whether it started.
    pub(super) fn try_start(&mut self, name: &str) -> bool {
        let Some(pod) = self.pods.get(name) else {
            return false;
        };
        let startable = pod.deleting.is_none()
            && pod.process.is_none()
            && !self.refuses_to_start(name)
            && !self.broken.contains(&pod.built_from);
        let pvc = self.pvcs.get(name).filter(|c| !c.deleting && !c.lost);
        let pvc = pvc.filter(|pvc| !pvc.class.iter().any(|it| self.broken.contains(it)));
        let (true, Some(pvc)) = (startable, pvc) else {
            return false;
        };
        let home = pvc
            .volume
            .as_ref()
            .and_then(|v| self.volumes[v].host.clone());
        let host = match (pod.host.clone(), home) {
            (Some(host), _) => Some(host),
            (None, Some(home)) => (self.hosts[&home] == Host::Ready).then_some(home),
            (None, None) => self.free_host(),
        };
        let Some(host) = host else { return false };
        if matches!(self.hosts[&host], Host::Down(_) | Host::Gone(_)) {
            return false;
        }
        self.start(name, host);
        true
    }

    /// Whether the container exited because its volume belongs to another cluster.
    pub(super) fn refuses_to_start(&self, name: &str) -> bool {
        let volume = self.pvcs.get(name).and_then(|c| c.volume.as_ref());
        let volume = volume.and_then(|volume| self.volumes.get(volume));
        let tried = self
            .pods
            .get(name)
            .is_some_and(|pod| pod.last_run.is_some());
        tried && volume.is_some_and(|volume| volume.cluster != self.cluster.id.0)
    }

    fn start(&mut self, name: &str, host: String) {
        let number = self.next_number();
        let cluster = self.cluster.id.0.clone();
        let local = self.local_volumes.then(|| host.clone());
        let pvc = self.pvcs.get_mut(name).expect("the node has a PVC");
        let volume = pvc
            .volume
            .get_or_insert_with(|| format!("{number:016x}"))
            .clone();
        self.volumes.entry(volume).or_insert(Volume {
            cluster,
            host: local,
            ..Volume::default()
        });
        let pod = self.pods.get_mut(name).expect("the pod exists");
        self.started.insert(pod.built_from.clone());
        pod.host = Some(host);
        pod.last_run = Some(number);
        pod.exit_unreported = false;
        pod.process = Some(Process {
            run: number,
            adopted_by_this_run: false,
            stepped_down: false,
            awaited: BTreeSet::new(),
            completed: BTreeSet::new(),
        });
        if self.refuses_to_start(name) {
            self.crash(name);
        }
    }

    /// The first ready host that runs no pod of the cluster.
    pub(super) fn free_host(&self) -> Option<String> {
        let used = |host: &String| {
            self.pods
                .values()
                .any(|pod| pod.host.as_ref() == Some(host))
        };
        self.hosts
            .iter()
            .find(|(name, host)| **host == Host::Ready && !used(name))
            .map(|(name, _)| name.clone())
    }

    pub(super) fn advance(&mut self, millis: u64) {
        self.now = self.now.plus(Micros::from_millis(millis)).plus(STEP);
    }
}
