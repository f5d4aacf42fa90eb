//! Performs a batch of writes for replica groups.

use standby_operator_core::reconciler::background::{GroupsBatch, GroupsDone};
use standby_operator_core::spec::validate::ValidatedCluster;

use super::refusals::write_result;
use crate::context::Context;
use crate::controller::apply::{actions, groups};

pub(super) async fn run(
    context: &Context,
    cluster: &ValidatedCluster,
    batch: GroupsBatch,
) -> GroupsDone {
    let checked = |result| write_result(context, "groups", result);
    let mut writes = Vec::new();
    let mut removals = Vec::new();
    for write in batch.writes {
        let Some(group) = cluster.find_group(&write.group) else {
            continue;
        };
        let known = write.known.as_ref().map(|(objects, _)| objects);
        let result = groups::write(context, group, &write.wanted, known).await;
        writes.push((write, checked(result)));
    }
    let acted = checked(actions::actions(context, cluster, &batch.actions).await);
    for prefix in &batch.removals {
        removals.push(checked(groups::remove(context, cluster, prefix).await));
    }
    GroupsDone {
        writes,
        actions: (batch.actions, acted),
        removals,
    }
}

#[cfg(test)]
mod tests;
