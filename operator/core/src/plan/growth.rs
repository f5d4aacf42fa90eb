//! Expands volumes: to `storage.size`, and toward `storage.maxSize` as they fill.

use standby_api::reasons::{ConditionReason, EventReason};

use super::planner::Planner;
use crate::limits;
use crate::model::{Action, NodeReport, PvcFacts};
use crate::spec::validate::TrialState;

impl Planner<'_> {
    /// Expands a PVC that is smaller than it should be, or filling up.
    pub(super) fn expand_pvc(&mut self, name: &str, pvc: &PvcFacts) {
        let observation = self.ctx.observation;
        let desired = observation.cluster.desired_for(name);
        let bytes = observation.volume_bytes(desired);
        let current = pvc.requested_bytes;
        // A batch reports only its first refusal, and a rollback depends on that of the missing pod.
        let lacks_pod =
            |node: &String| observation.view_needs(node) && observation.pod(node).is_none();
        let may_roll_back =
            desired.trial == TrialState::Passed && observation.cluster.wanted.iter().any(lacks_pod);
        if current == 0 || may_roll_back {
            return;
        }
        if current >= bytes || pvc.expandable == Some(false) {
            self.grow_if_filling(name, pvc);
        }
        let report = observation
            .any_node(name)
            .and_then(|facts| facts.report.as_ref());
        let shared_bytes = report
            .map(|report| report.disk_total_bytes)
            .filter(|total| pvc.shares_file_system(*total));
        let is_shared = shared_bytes.is_some();
        let class = pvc.class.as_ref();
        let class = class.map_or_default(|class| format!(" {class}"));
        match pvc.expandable.filter(|_| current < bytes) {
            Some(true) => {
                let size = match desired.storage_max_bytes {
                    Some(_) => "the cluster's volume size",
                    None => "storage.size",
                };
                let node = name.to_owned();
                let why = format!("{size} is {bytes} bytes, but the PVC requests {current}");
                self.plan.act(Action::ExpandPvc { node, bytes }, why);
            }
            Some(false) if !is_shared => {
                self.warn_cannot_expand(&format!(
                    "the volume of {name} stays at {current} bytes: its storage class{class} does \
                     not allow expansion (allowVolumeExpansion); change storage.size back, or \
                     with at least three nodes, delete its PVC, and once the other nodes are in \
                     sync the operator recreates its pod with a volume of {bytes} bytes and \
                     resyncs it"
                ));
            }
            Some(false) if shared_bytes.is_some_and(|total| total < bytes) => {
                self.warn_cannot_expand(&format!(
                    "the volume of {name} cannot hold {bytes} bytes: its storage class{class} \
                     gives it a directory on a smaller disk; change storage.size back, or change \
                     storage.storageClassName"
                ));
            }
            None if !is_shared => self.watch_expansion(name, pvc),
            // A volume that shares a file system would get no more space, expanded or new.
            Some(false) | None => {}
        }
    }

    /// Warns of a request that the storage driver has left unanswered, however empty the volume is.
    fn watch_expansion(&mut self, name: &str, pvc: &PvcFacts) {
        let facts = self.ctx.observation.any_node(name);
        let created_at = facts.and_then(|facts| facts.pod.as_ref()?.created_at);
        // The rolling update remounts such a volume.
        let awaits_remount = pvc.resize_pending_since > created_at;
        if (1..pvc.requested_bytes).contains(&pvc.capacity_bytes)
            && !awaits_remount
            && let Some(since) = self.ctx.tracker.volume_sizes.unchanged_since(name)
            && self.wait_since(since, limits::FILE_SYSTEM_RESIZE_MS)
        {
            let class = pvc.class.as_ref();
            let class = class.map_or_default(|class| format!(" in storage class {class}"));
            self.warn_cannot_expand(&format!(
                "the expansion of the volume of {name}{class} is overdue: see `kubectl describe pvc \
                 {name}`; if the driver expands only unused volumes, hibernate the cluster until \
                 it has; if the size is not available, lower storage.size and the PVC's request"
            ));
        }
    }

    fn warn_cannot_expand(&mut self, message: &str) {
        let reason = ConditionReason::CannotExpand;
        self.plan.warn(EventReason::CannotExpand, reason, message);
    }

    /// Steps are large and never overlap, because providers limit how often a volume is resized.
    fn grow_if_filling(&mut self, name: &str, pvc: &PvcFacts) {
        let observation = self.ctx.observation;
        let tracker = self.ctx.tracker;
        let (Some(max), Some(report), Some(since), Some(is_expandable)) = (
            observation.cluster.desired_for(name).storage_max_bytes,
            observation.live_by_name(name),
            tracker.volume_sizes.unchanged_since(name),
            pvc.expandable,
        ) else {
            return;
        };
        let size = pvc.requested_bytes.max(pvc.capacity_bytes);
        let (percent, resource) = usage(report);
        if percent > 50 && size < max && is_expandable {
            self.plan.poll(limits::GROW_POLL_MS);
        }
        if percent < limits::GROW_AT_PERCENT || !self.wait_since(since, limits::GROW_SETTLE_MS) {
            return;
        }
        let why = format!("{name} has used {percent} % of {resource}");
        // A file system is a little smaller than its volume.
        let is_resized = pvc.capacity_bytes >= size && report.disk_total_bytes >= size / 5 * 4;
        let obstacle = if pvc.shares_file_system(report.disk_total_bytes) {
            "it shares a larger file system, which an expansion would not change".to_owned()
        } else if !is_expandable {
            "its storage class does not allow expansion (allowVolumeExpansion)".to_owned()
        } else if !is_resized {
            if !self.wait_since(since, limits::FILE_SYSTEM_RESIZE_MS) {
                return;
            }
            format!("its last expansion has not finished: see `kubectl describe pvc {name}`")
        } else if size >= max {
            "its volume has reached storage.maxSize".to_owned()
        } else {
            let grown = size
                .saturating_add(size / 2)
                .checked_next_multiple_of(1 << 30);
            let node = name.to_owned();
            let bytes = grown.unwrap_or(max).min(max);
            return self.plan.act(Action::ExpandPvc { node, bytes }, why);
        };
        self.warn_cannot_expand(&format!("{why}, and {obstacle}"));
    }
}

/// The scarcest resource that grows with the volume, and the percentage of it that is used. etcd's
/// default quota is reached when about half of the volume is still free.
fn usage(report: &NodeReport) -> (u64, &'static str) {
    let total = report.disk_total_bytes;
    let used = total.saturating_sub(report.disk_free_bytes);
    let space = used.saturating_mul(100).checked_div(total).unwrap_or(0);
    if report.storage.inodes_low {
        (100, "its usable inodes")
    } else if report.disk_full {
        (100, "its usable space")
    } else {
        (space, "its volume").max((report.storage.quota_used_percent.into(), "its etcd quota"))
    }
}
