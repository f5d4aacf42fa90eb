//! Watches and lists that feed the operators' caches. Events can be late, duplicated, reordered or
//! stalled.

use std::rc::Rc;

use standby_api::StandbyViewSpec;

use super::{Api, Objects};
use crate::operator::CacheUpdate;
use crate::report::FaultKind;
use crate::time::{MS, SECOND};
use crate::workload::Workload;
use crate::world::{Event, World};

/// Per mille of watch events that are delivered a second time.
const DUPLICATE_EVENT_PERMILLE: u64 = 20;

impl<W: Workload> World<W> {
    /// Stalls all watches. Lists return the state as of this moment.
    pub fn stall_watches(&mut self) {
        self.api.watches_stuck = true;
        if self.api.stale.is_none() {
            self.api.stale = Some(self.api.current_state());
        }
    }

    /// Resumes the watches and makes lists current again.
    pub fn resume_watches(&mut self) {
        self.api.watches_stuck = false;
        if self.api.stale.take().is_none() {
            return;
        }
        // Catch up the operators that listed stale data.
        for which in 0..self.operators.len() {
            let run = self.operators[which].run;
            for update in self.api.current_state() {
                let lag = self.rng.between(MS, self.profile.watch_lag);
                self.schedule(lag, Event::Cache(which, run, Box::new(update)));
            }
        }
    }

    /// Notifies the kubelets and the operators' caches of changed objects, each after a delay.
    pub fn objects_changed(&mut self) {
        for volume in self.api.remove_unused_pvcs() {
            self.destroy_volume(volume);
        }
        let pods_changed = self
            .api
            .notified
            .as_ref()
            .is_none_or(|notified| !Rc::ptr_eq(&notified.pods, &self.api.objects.pods));
        if pods_changed {
            self.pods_changed();
        }
        let updates = self.api.updates();
        for update in updates {
            for which in 0..self.operators.len() {
                let run = self.operators[which].run;
                let lag = self.rng.between(MS, self.profile.watch_lag);
                self.schedule(lag, Event::Cache(which, run, Box::new(update.clone())));
                if self.faults.active && self.rng.permille(DUPLICATE_EVENT_PERMILLE) {
                    self.report.fault(FaultKind::DuplicateWatchEvent);
                    let again = lag + self.rng.below(5 * SECOND);
                    self.schedule(again, Event::Cache(which, run, Box::new(update.clone())));
                }
            }
        }
    }
}

fn view_spec(objects: &Objects) -> Option<Rc<StandbyViewSpec>> {
    objects.view.as_ref().map(|view| Rc::new(view.spec.clone()))
}

impl Api {
    /// The changes since the previous call.
    fn updates(&mut self) -> Vec<CacheUpdate> {
        let now = &self.objects;
        let notified = self.notified.as_ref();
        let mut updates = Vec::new();
        self.watch_sequence += 1;
        let watch_sequence = self.watch_sequence;
        if notified.is_none_or(|notified| !Rc::ptr_eq(&notified.pods, &now.pods)) {
            updates.push(CacheUpdate::Pods(watch_sequence, now.pods.clone()));
        }
        if notified.is_none_or(|notified| !Rc::ptr_eq(&notified.pvcs, &now.pvcs)) {
            updates.push(CacheUpdate::Pvcs(watch_sequence, now.pvcs.clone()));
        }
        if notified.is_none_or(|notified| !Rc::ptr_eq(&notified.hosts, &now.hosts)) {
            updates.push(CacheUpdate::Hosts(watch_sequence, now.hosts.clone()));
        }
        if notified.is_none_or(|notified| !Rc::ptr_eq(&notified.cluster, &now.cluster)) {
            updates.push(CacheUpdate::Cluster(watch_sequence, now.cluster.clone()));
        }
        let epoch = |objects: &Objects| objects.view.as_ref().map(|view| view.spec.epoch);
        if notified.is_none_or(|notified| epoch(notified) != epoch(now)) {
            updates.push(CacheUpdate::View(watch_sequence, view_spec(now)));
        }
        if notified.is_none_or(|notified| notified.slice_version() != now.slice_version()) {
            updates.push(CacheUpdate::Slice(watch_sequence, now.slice_version()));
        }
        self.notified = Some(self.objects.clone());
        updates
    }

    /// The result of listing every kind, which is stale while watches are stuck.
    pub fn listed(&self) -> [CacheUpdate; 6] {
        self.stale.clone().unwrap_or_else(|| self.current_state())
    }

    /// The current state of every kind.
    pub fn current_state(&self) -> [CacheUpdate; 6] {
        let now = &self.objects;
        let watch_sequence = self.watch_sequence;
        [
            CacheUpdate::Pods(watch_sequence, now.pods.clone()),
            CacheUpdate::Pvcs(watch_sequence, now.pvcs.clone()),
            CacheUpdate::Hosts(watch_sequence, now.hosts.clone()),
            CacheUpdate::Cluster(watch_sequence, now.cluster.clone()),
            CacheUpdate::View(watch_sequence, view_spec(now)),
            CacheUpdate::Slice(watch_sequence, now.slice_version()),
        ]
    }
}
