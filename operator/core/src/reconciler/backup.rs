//! Adds backups and restores to a pass, after its last plan.

use standby_api::v1alpha1::StandbyClusterStatus;

use super::{Reconciler, Round};
use crate::backup::{BackupPlan, Inputs};
use crate::model::{BackupFacts, Moment};

impl Reconciler {
    /// Like [`Self::update_status`], for a driver that runs the backup pods. Also returns what to do
    /// about those.
    pub fn update_status_and_backups(
        &mut self,
        round: &Round,
        facts: &BackupFacts,
        moment: Moment,
    ) -> (StandbyClusterStatus, BackupPlan) {
        let previous = self.status.clone();
        let mut status = self.update_status(round, moment);
        let Some(cluster) = self.spec.cluster() else {
            return (status, BackupPlan::default());
        };
        let inputs = Inputs {
            cluster,
            observation: &round.observation,
            plan: &round.plan,
            tracker: &self.tracker,
            facts,
            previous: previous.as_ref(),
            moment,
        };
        let mut plan = self.backups.plan(inputs, &mut status);
        // Nothing is built from an invalid spec.
        if self.spec.is_partial() {
            plan.actions.clear();
        }
        self.status = Some(status.clone());
        (status, plan)
    }
}
