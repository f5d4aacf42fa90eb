//! Starts the batches that the reconciler schedules for routes, groups and backups.

use std::mem;

use k8s_openapi::api::core::v1::Service;
use standby_operator_core::model::PlannedAction;
use standby_operator_core::reconciler::background::{Batch, BatchDone, CachedObjects, Schedule};
use standby_operator_core::reconciler::{CachedSlices, Round};

use super::{Actor, Done, backup, groups, routes};
use crate::k8s::cache::Caches;
use crate::key::Key;

impl Actor {
    /// Returns the schedule, of which the cluster's own batch is left to do.
    pub(super) fn start_batches(&mut self, round: &Round, actions: Vec<PlannedAction>) -> Schedule {
        let cached = Cached {
            caches: &self.context.caches,
            key: &self.key,
            slices: self.cached_slices(),
            main_objects_applied: self.written.are_objects_applied(),
        };
        let facts = mem::take(&mut self.backups.facts);
        let reconciler = &mut self.reconciler;
        let moment = self.context.clock.moment();
        let mut schedule = reconciler.schedule_background(round, actions, &cached, facts, moment);
        for batch in schedule.batches.drain(..) {
            let context = self.context.clone();
            let key = self.key.clone();
            let cluster = self.cluster();
            self.spawn(async move {
                Done::Batch(Box::new(match batch {
                    Batch::Route(batch) => BatchDone::Route(routes::run(&context, batch).await),
                    Batch::Groups(batch) => {
                        BatchDone::Groups(Box::pin(groups::run(&context, &cluster, batch)).await)
                    }
                    Batch::Backups(actions) => BatchDone::Backups(
                        Box::pin(backup::run(&context, &key, &cluster, actions)).await,
                    ),
                }))
            });
        }
        for event in &schedule.events {
            self.emit(event);
        }
        self.configure_tasks(&schedule);
        schedule
    }
}

struct Cached<'a> {
    caches: &'a Caches,
    key: &'a Key,
    slices: CachedSlices,
    main_objects_applied: bool,
}

impl CachedObjects for Cached<'_> {
    fn service_matches(&self, wanted: &Service) -> Option<bool> {
        self.caches.service_matches(wanted)
    }

    fn has_service(&self, name: &str) -> bool {
        self.caches.has_service(&self.key.namespace, name)
    }

    fn groups_with_service(&self) -> Vec<String> {
        self.caches.groups_with_service(self.key)
    }

    fn has_relay(&self) -> bool {
        self.caches.relays.daemon_set(self.key).is_some()
    }

    fn are_main_objects_applied(&self) -> bool {
        self.main_objects_applied
    }

    fn slices(&self) -> CachedSlices {
        self.slices.clone()
    }
}
