//! User actions and faults that tests apply to the simulated cluster.

use standby_core::Micros;
use standby_operator_core::spec::policy::Window;

use super::{Host, Sim};

impl Sim {
    pub(super) fn set_spec_hash(&mut self, hash: &str) {
        hash.clone_into(&mut self.cluster.desired.built_from);
        self.cluster.generation += 1;
    }

    pub(super) fn scale(&mut self, instances: u32) {
        self.cluster.wanted = (1..=instances)
            .map(|serial| format!("db-{serial}"))
            .collect();
        self.cluster.may_go_alone = instances == 1;
    }

    /// Opens or closes the maintenance window.
    pub(super) fn set_window(&mut self, open: bool) {
        let never = Window::new("0 0 29 2 *", "UTC", 1).expect("valid window");
        self.cluster.policy.windows = if open { Vec::new() } else { vec![never] };
    }

    pub(super) fn request_restart(&mut self, names: &[&str]) {
        let request = |name: &&str| ((*name).to_owned(), self.pods[*name].uid.clone());
        self.cluster.requests.restart = names.iter().map(request).collect();
    }

    pub(super) fn delete_pod(&mut self, name: &str) {
        let now = self.now;
        if let Some(pod) = self.pods.get_mut(name) {
            pod.deleting.get_or_insert(now);
        }
    }

    pub(super) fn delete_pvc(&mut self, name: &str) {
        if let Some(pvc) = self.pvcs.get_mut(name) {
            pvc.deleting = true;
        }
    }

    /// Marks a node's PVC as lost. A process that still uses the volume does not notice.
    pub(super) fn lose_volume(&mut self, name: &str) {
        if let Some(pvc) = self.pvcs.get_mut(name) {
            pvc.lost = true;
        }
    }

    pub(super) fn crash(&mut self, name: &str) {
        if let Some(pod) = self.pods.get_mut(name) {
            pod.process = None;
        }
    }

    pub(super) fn set_exit_unreported(&mut self, name: &str, unreported: bool) {
        if let Some(pod) = self.pods.get_mut(name) {
            pod.exit_unreported = unreported;
        }
    }

    /// Crashes the node and rolls its volume back to before it stored any view.
    pub(super) fn roll_back(&mut self, name: &str) {
        self.crash(name);
        let volume = self.pvcs.get(name).and_then(|pvc| pvc.volume.clone());
        let volume = volume.and_then(|volume| self.volumes.get_mut(&volume));
        volume.expect("the node has a volume").adopted = None;
    }

    /// Drops everything that this node sends to the primary.
    pub(super) fn mute(&mut self, name: &str) {
        self.muted.insert(name.to_owned(), self.now);
    }

    pub(super) fn host(&mut self, name: &str, state: fn(Micros) -> Host) {
        let now = self.now;
        let state = state(now);
        if matches!(state, Host::Down(_) | Host::Gone(_)) {
            for pod in self.pods.values_mut() {
                if pod.host.as_deref() == Some(name) {
                    pod.process = None;
                }
            }
        }
        self.hosts.insert(name.to_owned(), state);
    }

    /// The host that runs a node's pod.
    pub(super) fn host_of(&self, name: &str) -> String {
        self.pods[name].host.clone().expect("the pod is scheduled")
    }

    pub(super) fn primary(&self) -> String {
        self.recorded
            .as_ref()
            .expect("a view is recorded")
            .primary
            .name
            .clone()
    }
}
