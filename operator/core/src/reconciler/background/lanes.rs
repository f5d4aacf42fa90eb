//! The state of all lanes but the cluster's own.

use std::collections::BTreeMap;

use standby_core::Micros;

use super::backup::BackupLane;
use super::groups::GroupLane;
use super::routes::RouteLane;
use crate::tracker::Route;

#[derive(Clone, Debug, Default)]
pub(crate) struct Lanes {
    routes: BTreeMap<Route, RouteLane>,
    pub(super) groups: GroupLane,
    pub(super) backups: BackupLane,
}

impl Lanes {
    pub(super) fn route(&mut self, route: Route) -> &mut RouteLane {
        self.routes.entry(route).or_default()
    }

    /// The time until each lane's deferred work is due.
    pub(super) fn retry_in(&mut self, now: Micros) -> impl Iterator<Item = Micros> {
        let routes = self.routes.values_mut().map(move |lane| lane.retry_in(now));
        let groups = self.groups.batches.retry_in(now);
        let backups = self.backups.batches.retry_in(now);
        routes.chain([groups, backups]).flatten()
    }
}
