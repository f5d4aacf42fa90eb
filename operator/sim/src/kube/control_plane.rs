//! The Kubernetes node controller and scheduler.

use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, World};

/// A host becomes not ready after this long without a heartbeat.
const NOT_READY_AFTER: Time = 40 * SECOND;
/// A host's pods are evicted after this long without a heartbeat.
const EVICT_AFTER: Time = 300 * SECOND;
/// Interval of the node controller.
const HOST_CHECK_INTERVAL: Time = 5 * SECOND;

impl<W: Workload> World<W> {
    /// The node controller: updates the readiness of hosts and evicts the pods of unreachable ones.
    pub(crate) fn host_check(&mut self) {
        self.schedule(HOST_CHECK_INTERVAL, Event::HostCheck);
        if !self.api.up {
            return;
        }
        let mut changed = false;
        for host in 0..self.hosts.all.len() {
            if self.reaches_api(host) {
                self.hosts.all[host].last_heartbeat = self.now;
            }
            let silent = self.now - self.hosts.all[host].last_heartbeat;
            let lost = self.hosts.all[host].lost;
            changed |= self.api.host_status(host, silent < NOT_READY_AFTER, !lost);
            if silent >= EVICT_AFTER {
                changed |= self.api.evict(host, self.now);
            }
        }
        if changed {
            self.objects_changed();
        }
        self.schedule_pods();
    }

    /// The scheduler: binds each pending pod to the eligible host with the fewest pods.
    pub(crate) fn schedule_pods(&mut self) {
        if !self.api.up {
            return;
        }
        let mut placed = false;
        for name in self.api.unscheduled() {
            let bound = self.api.objects.pvcs.get(&name).and_then(|pvc| pvc.host);
            let fit = |host: usize, api: &crate::api::Api| {
                api.host_ready(host) && bound.is_none_or(|only| only == host)
            };
            let mut best: Option<(usize, usize)> = None;
            for host in 0..self.hosts.all.len() {
                if !fit(host, &self.api) || !self.profile.may_run(&name, host) {
                    continue;
                }
                let here = self.api.pods_on(host);
                if best.is_none_or(|(least, _)| here < least) {
                    best = Some((here, host));
                }
            }
            if let Some((_, host)) = best {
                self.api.bind_pod(&name, host);
                placed = true;
            }
        }
        if placed {
            self.objects_changed();
        }
    }
}
