//! The simulated scheduler, kubelets and volume provisioner.

use standby_api::SpreadPolicy;
use standby_core::{Epoch, FOREIGN_VOLUME_MESSAGE, Index, Position};
use standby_operator_core::model::NodeRole;
use standby_operator_core::resources::pod::requires_host_spread;

use super::state::Process;
use super::{Host, Pod, Sim, Volume, Write};
use crate::support::streaming;

/// The number of steps that a terminating primary waits for a successor.
const SWITCHOVER_STEPS: u32 = 6;

impl Sim {
    /// Lets terminating pods and deleted PVCs go away, and starts the containers that can start.
    pub fn run_kubelets(&mut self) {
        for name in self.pod_names() {
            self.terminate(&name);
        }
        let is_unused = |name: &String| !self.pods.contains_key(name);
        for (_, pvc) in (self.pvcs).extract_if(.., |name, pvc| pvc.deleting && is_unused(name)) {
            if let Some(volume) = pvc.volume {
                self.volumes.remove(&volume);
            }
            self.changed = true;
        }
        for name in self.pod_names() {
            self.try_start(&name);
        }
    }

    pub(super) fn pod_names(&self) -> Vec<String> {
        self.pods.keys().cloned().collect()
    }

    pub(super) fn is_host_down(&self, pod: &Pod) -> bool {
        let host = pod.host.as_ref();
        host.is_some_and(|host| self.hosts[host].is_down())
    }

    pub(super) fn cannot_pull(&self, name: &str) -> bool {
        let pod = &self.pods[name];
        pod.broken || self.broken.contains(name) || self.broken.contains(&pod.image)
    }

    fn terminate(&mut self, name: &str) {
        let pod = &self.pods[name];
        if pod.deleting_since.is_none() || self.is_host_down(pod) {
            return;
        }
        let leads = matches!(self.role(name), NodeRole::Primary | NodeRole::SteppedDown);
        let pod = self.pods.get_mut(name).expect("the pod exists");
        pod.terminating_steps += 1;
        if !leads || pod.terminating_steps > SWITCHOVER_STEPS {
            self.pods.remove(name);
        }
        self.changed = true;
    }

    /// Schedules a pod and starts its container, if possible.
    pub fn try_start(&mut self, name: &str) {
        let (Some(pod), Some(pvc)) = (self.pods.get(name), self.pvcs.get(name)) else {
            return;
        };
        if pod.deleting_since.is_some() || pod.process.is_some() {
            return;
        }
        if pvc.deleting || pvc.lost {
            let pod = self.pods.get_mut(name).expect("the pod exists");
            pod.unschedulable = pod
                .host
                .is_none()
                .then_some("its persistentvolume is unusable");
            return;
        }
        // The scheduler says nothing while it waits for the provisioner.
        if pvc.class.iter().any(|class| self.broken.contains(class)) {
            return;
        }
        if pod.host.is_none() {
            self.schedule(name);
        }
        let pod = &self.pods[name];
        let can_start = !self.is_host_down(pod)
            && !self.lacks_secret(pod)
            && !self.cannot_pull(name)
            && !self.is_pulling(name)
            && self.volume_refusal(name).is_none();
        if let Some(host) = pod.host.clone().filter(|_| can_start) {
            self.start(name, host);
        }
    }

    fn schedule(&mut self, name: &str) {
        let pod = &self.pods[name];
        let home = self.volume(name).and_then(|volume| volume.host.clone());
        let hosts: Vec<String> = match home {
            Some(home) if self.accepts(&home, pod) => vec![home],
            Some(_) => Vec::new(),
            None if self.shares_hosts => self.emptiest_hosts_first(),
            None => self.free_hosts().collect(),
        };
        let mut result = Err("node(s) had untolerated taint or volume node affinity conflict");
        let fewest = hosts.first().map(|host| self.pods_on(host));
        let policy = self.resource.spec.placement.spread.hosts;
        let prefers = pod.may_share_host || policy == SpreadPolicy::Preferred;
        for host in hosts {
            let spread = if prefers || Some(self.pods_on(&host)) == fewest {
                Ok(())
            } else {
                Err("node(s) didn't match pod topology spread constraints")
            };
            result = result.or(self.check_fits(pod, &host).and(spread).map(|()| host));
        }
        let now = self.now();
        let pod = self.pods.get_mut(name).expect("the pod exists");
        pod.unschedulable = result.as_ref().err().copied();
        pod.host = result.ok();
        if pod.host.is_some() {
            pod.scheduled_at = now;
        }
    }

    /// Whether a new pod like `spec` would be admitted, scheduled and started in place of the node's.
    pub fn could_start(&self, name: &str, spec: &Pod) -> bool {
        let pod = Pod {
            last_run: None,
            ..spec.clone()
        };
        let fits = |host: &String| self.accepts(host, &pod) && self.check_fits(&pod, host).is_ok();
        let has_host = match self.volume(name).and_then(|volume| volume.host.as_ref()) {
            Some(home) => fits(home),
            None => self.free_hosts().any(|host| fits(&host)),
        };
        let class = match self.pvcs.get(name) {
            Some(pvc) => &pvc.class,
            None => &self.spec().storage.storage_class_name,
        };
        let mut needs = class.iter().map(String::as_str).chain([name, &pod.image]);
        has_host
            && !self
                .pods
                .get(name)
                .is_some_and(|old| self.is_host_down(old))
            && !needs.any(|needed| self.broken.contains(needed) || self.refused.contains(needed))
            && !self.lacks_secret(&pod)
            && self.fits_quotas_in_place_of(name, &pod)
    }

    /// Whether the host has no taint that keeps the pod away.
    pub fn accepts(&self, host: &str, pod: &Pod) -> bool {
        match self.hosts[host] {
            Host::Ready => true,
            Host::Expiring => pod.tolerates_expiry(),
            _ => false,
        }
    }

    /// Fails with the scheduler's words.
    fn check_fits(&self, pod: &Pod, host: &str) -> Result<(), &'static str> {
        let memory = self.host_memory.get(host);
        let mut labels = pod.spec.node_selector.iter().flatten();
        if labels.any(|(_, value)| self.broken.contains(value)) {
            Err("node(s) didn't match Pod's node affinity/selector")
        } else if self.hosts_lack_cpu {
            Err("Insufficient cpu")
        } else if memory.is_some_and(|memory| pod.memory_limit > Some(*memory)) {
            Err("Insufficient memory")
        } else {
            Ok(())
        }
    }

    /// Whether the kubelet cannot set up the pod's volumes. It does that only before the first start.
    pub fn lacks_secret(&self, pod: &Pod) -> bool {
        let volumes = pod.spec.volumes.iter().flatten();
        let maps = volumes
            .clone()
            .filter_map(|volume| volume.config_map.as_ref());
        let of_drivers = (volumes.clone())
            .filter_map(|volume| volume.csi.as_ref()?.node_publish_secret_ref.as_ref());
        let mut secrets = volumes
            .filter_map(|volume| volume.secret.as_ref())
            .filter(|secret| secret.optional != Some(true))
            .filter_map(|secret| secret.secret_name.as_ref())
            .chain(of_drivers.map(|secret| &secret.name))
            .chain(maps.map(|map| &map.name));
        pod.last_run.is_none() && secrets.any(|name| self.missing_secrets.contains(name))
    }

    /// Whether the pod's host is pulling its image, and will succeed.
    pub fn is_pulling(&self, name: &str) -> bool {
        let pod = &self.pods[name];
        let is_new = |host: &String| !self.pulled.contains(&(host.clone(), pod.image.clone()));
        self.now().since(pod.scheduled_at).as_millis() < self.pull_ms
            && pod.host.as_ref().is_some_and(is_new)
            && !self.is_host_down(pod)
            && !self.lacks_secret(pod)
            && !self.cannot_pull(name)
    }

    /// The container's last words, if it has exited because it cannot open its volume.
    pub(super) fn volume_refusal(&self, name: &str) -> Option<String> {
        self.pods[name].last_run?;
        (self.volume(name)?.cluster != self.pods[name].cluster)
            .then(|| format!("--cluster-id: {FOREIGN_VOLUME_MESSAGE} another, not c0ffee"))
    }

    fn start(&mut self, name: &str, host: String) {
        let run = self.next_number();
        if self.pods[name].last_run.is_none() {
            self.pvc_mut(name).pending_resize = None;
        }
        if self.volume(name).is_none() {
            let cluster = self.pods[name].cluster.clone();
            self.provision(name, run, cluster, self.local_volumes.then(|| host.clone()));
        }
        let pod = self.pods.get_mut(name).expect("the pod exists");
        let mut process = Process {
            run,
            ..Process::default()
        };
        process.feed.subscription = pod.never_promoted.then(streaming);
        pod.process = Some(process);
        self.pulled.insert((host, pod.image.clone()));
        pod.last_run = Some(run);
        pod.exit_unreported = false;
        self.started.insert(pod.image.clone());
        self.changed = true;
        if self.volume_refusal(name).is_some() {
            self.crash(name);
        }
    }

    fn provision(&mut self, name: &str, number: u32, cluster: String, host: Option<String>) {
        let id = format!("{number:016x}");
        let volume = Volume {
            cluster,
            host,
            ..Volume::default()
        };
        self.volumes.insert(id.clone(), volume);
        self.pvc_mut(name).volume = Some(id);
    }

    /// Gives the node's PVC a volume with data, as the pod of a restore does.
    pub fn restore_volume(&mut self, name: &str) {
        let run = self.next_number();
        self.provision(name, run, self.spec().id.0.clone(), None);
        let position = Position::new(Epoch(0), Index(1));
        self.volume_mut(name).log = vec![Write { position, run }];
    }

    /// The first ready host that runs no pod of the cluster.
    pub(super) fn free_host(&self) -> Option<String> {
        self.free_hosts().next()
    }

    fn free_hosts(&self) -> impl Iterator<Item = String> {
        self.ready_hosts().filter(|host| self.pods_on(host) == 0)
    }

    fn ready_hosts(&self) -> impl Iterator<Item = String> {
        let ready = self.hosts.iter().filter(|(_, host)| **host == Host::Ready);
        ready.map(|(name, _)| name.clone())
    }

    fn emptiest_hosts_first(&self) -> Vec<String> {
        let mut hosts: Vec<String> = self.ready_hosts().collect();
        hosts.retain(|host| !self.excluded_hosts.contains(host));
        hosts.sort_by_key(|host| self.pods_on(host));
        hosts
    }

    fn pods_on(&self, host: &str) -> usize {
        let pods = self.pods.values();
        pods.filter(|pod| pod.host.as_deref() == Some(host)).count()
    }

    /// The number of hosts that the operator takes to be eligible for the node.
    pub(super) fn eligible_hosts(&self, name: &str) -> Option<usize> {
        requires_host_spread(self.spec().for_node(name)).then(|| self.ready_hosts().count())
    }
}
