//! Watches and lists that feed the operators' caches. Events can be late, duplicated, reordered or
//! stalled.

use std::rc::Rc;

use super::{Api, Objects};
use crate::operator::CacheUpdate;
use crate::time::{MS, SECOND};
use crate::world::{Event, World};

/// Per mille of watch events that are delivered a second time.
const WATCH_EVENTS_TWICE: u64 = 20;

impl World {
    /// Stalls all watches. Lists return the state as of this moment.
    pub fn watches_stick(&mut self) {
        self.api.watches_stuck = true;
        if self.api.stale.is_none() {
            self.api.stale = Some(self.api.everything());
        }
    }

    /// Resumes the watches and makes lists current again.
    pub fn watches_flow(&mut self) {
        self.api.watches_stuck = false;
        if self.api.stale.take().is_none() {
            return;
        }
        // Catch up the operators that listed stale data.
        for which in 0..self.operators.len() {
            let run = self.operators[which].run;
            for update in self.api.everything() {
                let lag = self.rng.between(MS, self.profile.watch_lag);
                self.schedule(lag, Event::Cache(which, run, Box::new(update)));
            }
        }
    }

    /// Notifies the kubelets and the operators' caches of changed objects, each after a delay.
    pub fn objects_changed(&mut self) {
        for volume in self.api.finished_claims() {
            self.destroy_volume(volume);
        }
        let pods_moved = self
            .api
            .told
            .as_ref()
            .is_none_or(|told| !Rc::ptr_eq(&told.pods, &self.api.objects.pods));
        if pods_moved {
            self.pods_changed();
        }
        let updates = self.api.updates();
        for update in updates {
            for which in 0..self.operators.len() {
                let run = self.operators[which].run;
                let lag = self.rng.between(MS, self.profile.watch_lag);
                self.schedule(lag, Event::Cache(which, run, Box::new(update.clone())));
                if self.faults.active && self.rng.permille(WATCH_EVENTS_TWICE) {
                    self.report.fault("watch event twice");
                    let again = lag + self.rng.below(5 * SECOND);
                    self.schedule(again, Event::Cache(which, run, Box::new(update.clone())));
                }
            }
        }
    }
}

impl Api {
    /// The changes since the previous call.
    fn updates(&mut self) -> Vec<CacheUpdate> {
        let now = &self.objects;
        let told = self.told.as_ref();
        let mut updates = Vec::new();
        self.news += 1;
        let news = self.news;
        if told.is_none_or(|told| !Rc::ptr_eq(&told.pods, &now.pods)) {
            updates.push(CacheUpdate::Pods(news, now.pods.clone()));
        }
        if told.is_none_or(|told| !Rc::ptr_eq(&told.claims, &now.claims)) {
            updates.push(CacheUpdate::Claims(news, now.claims.clone()));
        }
        if told.is_none_or(|told| !Rc::ptr_eq(&told.hosts, &now.hosts)) {
            updates.push(CacheUpdate::Hosts(news, now.hosts.clone()));
        }
        if told.is_none_or(|told| !Rc::ptr_eq(&told.cluster, &now.cluster)) {
            updates.push(CacheUpdate::Cluster(news, now.cluster.clone()));
        }
        let epoch = |objects: &Objects| objects.view.as_ref().map(|view| view.spec.epoch);
        if told.is_none_or(|told| epoch(told) != epoch(now)) {
            updates.push(CacheUpdate::View(news, epoch(now)));
        }
        if told.is_none_or(|told| told.slice_version() != now.slice_version()) {
            updates.push(CacheUpdate::Slice(news, now.slice_version()));
        }
        self.told = Some(self.objects.clone());
        updates
    }

    /// The result of listing every kind, which is stale while watches are stuck.
    #[must_use]
    pub fn listed(&self) -> [CacheUpdate; 6] {
        self.stale.clone().unwrap_or_else(|| self.everything())
    }

    /// The current state of every kind.
    #[must_use]
    pub fn everything(&self) -> [CacheUpdate; 6] {
        let (now, news) = (&self.objects, self.news);
        let epoch = now.view.as_ref().map(|view| view.spec.epoch);
        [
            CacheUpdate::Pods(news, now.pods.clone()),
            CacheUpdate::Claims(news, now.claims.clone()),
            CacheUpdate::Hosts(news, now.hosts.clone()),
            CacheUpdate::Cluster(news, now.cluster.clone()),
            CacheUpdate::View(news, epoch),
            CacheUpdate::Slice(news, now.slice_version()),
        ]
    }
}
