//! Offers the archive to a blocked cluster whose reachable nodes may have less data than it does.
//!
//! A cluster that has started is never restored in place, because its volumes may still return.

use standby_api::reasons::{BackupReason, Phase};
use standby_api::{OptionStatus, names};

use super::Pass;
use crate::model::{NodeFacts, saturating_i64};
use crate::resources::backup::location;
use crate::rules::restore::has_data;
use crate::spec::backup::Archive;
use crate::status::Aspect;
use crate::status::fields::truncate_text;

/// The value of `status.options[].action`.
const ACTION: &str = "restore";

impl Pass<'_> {
    /// `archived` is the index up to which the archive is known to reach. Without one, no base backup
    /// has been seen, and a restore would find nothing.
    pub(super) fn offer_restore(&mut self, archive: &Archive, archived: Option<i64>) {
        let inputs = self.inputs;
        if !matches!(
            inputs.plan.phase,
            Phase::FailoverBlocked | Phase::RecoveryBlocked
        ) {
            return;
        }
        let observation = inputs.observation;
        let mut copies = observation
            .live_reports()
            .filter(|report| has_data(report) && !report.refuses_own_volume());
        let adds_writes =
            |archived| copies.all(|report| saturating_i64(report.last.index.0) < archived);
        if !archived.is_some_and(adds_writes) {
            return;
        }
        let is_empty = |facts: &NodeFacts| {
            facts
                .live()
                .is_some_and(|report| !has_data(report) && !report.refuses())
        };
        let are_all_empty = !observation.nodes.is_empty()
            && observation.all_nodes().all(|(_, facts)| is_empty(facts));

        let cluster = inputs.cluster;
        let location = location(cluster, &archive.store);
        let (premise, alternative) = if are_all_empty {
            (
                "no node has data, so",
                "; only once that has worked, you can get this name back: snapshot any volume that ever \
                 had data, delete the cluster and its PVCs, and apply its manifest again",
            )
        } else {
            ("if no in-sync node comes back,", "")
        };
        // A restore reads the store with the archiver's settings, but needs no node.
        let obstacle = (inputs.archiver_failure().map(|failure| failure.reason))
            .filter(|reason| *reason != BackupReason::SourceUnreachable)
            .map_or_default(|reason| format!(" check the archiver's failure ({reason}), and"));
        let advice = format!("{premise}{obstacle} restore the backup at {location}");
        let option = OptionStatus {
            action: ACTION.to_owned(),
            node: None,
            cost: truncate_text(&format!(
                "{advice} into a new cluster: LOSES the writes that were not archived{alternative}"
            )),
            loses_up_to: None,
            epoch: None,
            command: Some(format!(
                "kubectl standby restore NEW-NAME --from {} -n {} --replaces-source --apply --wait",
                cluster.name, cluster.namespace
            )),
        };
        // The options that lose nothing stay ahead of it, as long as they can work.
        let options = &mut self.status.options;
        let is_better = |other: &&OptionStatus| !are_all_empty && other.loses_up_to.is_none();
        options.insert(options.iter().take_while(is_better).count(), option);
        options.truncate(names::OPTIONS_MAX);

        let advice = format!("{advice}: see .status.options");
        self.problems
            .list
            .push(Aspect::Stall.problem(inputs.plan.phase, advice));
    }
}
