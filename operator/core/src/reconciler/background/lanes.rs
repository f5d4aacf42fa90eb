//! The state of all lanes but the cluster's own.

use standby_core::Micros;

use super::backup::BackupLane;
use super::groups::GroupLane;
use super::routes::RouteLane;
use crate::tracker::Route;

#[derive(Clone, Debug, Default)]
pub(crate) struct Lanes {
    forwarding: RouteLane,
    node_names: RouteLane,
    relay: RouteLane,
    pub(super) groups: GroupLane,
    pub(super) backups: BackupLane,
}

impl Lanes {
    pub(super) fn route(&mut self, route: Route) -> &mut RouteLane {
        match route {
            Route::Forwarding => &mut self.forwarding,
            Route::NodeNames => &mut self.node_names,
            Route::Relay => &mut self.relay,
        }
    }

    /// The time until each lane's deferred work is due.
    pub(super) fn retry_in(&mut self, now: Micros) -> impl Iterator<Item = Micros> {
        let all = [
            self.forwarding.retry_in(now),
            self.node_names.retry_in(now),
            self.relay.retry_in(now),
            self.groups.batches.retry_in(now),
            self.backups.batches.retry_in(now),
        ];
        all.into_iter().flatten()
    }
}
