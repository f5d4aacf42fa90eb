//! The administrator, who makes random requests during a storm and intervenes when the operator
//! needs it.

use std::rc::Rc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::reasons::{GroupReason, Phase};
use standby_api::{StandbyClusterSpec, names};

use crate::api::{ApiRequest, group_spec};
use crate::report::FaultKind;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::{Event, World};

impl<W: Workload> World<W> {
    /// The number of candidates in the spec.
    pub fn wanted(&self) -> usize {
        let groups = (0..self.groups.len()).filter(|at| !self.profile.groups[*at].never_promoted);
        self.instances() + groups.map(|at| self.wanted_in(at)).sum::<usize>()
    }

    /// `spec.instances`.
    fn instances(&self) -> usize {
        usize::try_from(self.api.objects.cluster.spec.instances).unwrap_or(0)
    }

    /// Whether the deletion policy keeps the volumes.
    pub fn retains_volumes(&self) -> bool {
        self.api.objects.cluster.spec.storage.deletion_policy == standby_api::Deletion::Retain
    }

    /// The cluster's phase according to the leading operator.
    pub fn phase(&self) -> Option<Phase> {
        let operator = &self.operators[self.leading_operator()?];
        let seen = operator.actor.as_ref()?.phase.as_ref();
        seen.map(|(phase, ..)| *phase)
    }

    /// Checks the cluster every few seconds and may intervene.
    pub(crate) fn admin_step(&mut self) {
        let after = self.rng.between(SECOND, 8 * SECOND);
        self.schedule(after, Event::Admin);
        if !self.api.up {
            return;
        }
        self.delete_diverged_volumes();
        let phase = self.phase();
        if phase == Some(Phase::AwaitingManualFailover) && self.rng.permille(500) {
            return self.request_promotion();
        }
        if self.api.objects.cluster.spec.hibernated && self.rng.permille(250) {
            return self.set_hibernated(false);
        }
        // Only the administrator can declare that an unreachable node will never return (V10).
        let recovery_blocked = phase == Some(Phase::RecoveryBlocked) && !self.faults.active;
        if recovery_blocked && !self.in_scenario && self.rng.permille(700) {
            return self.approve_recovery();
        }
        let admin_permille = self.profile.admin_permille;
        if self.faults.active && self.rng.permille(admin_permille) {
            self.make_random_request();
        }
    }

    /// Makes or withdraws a random request.
    fn make_random_request(&mut self) {
        let epoch = self.api.newest().map_or(0, |view| view.epoch.0);
        match self.rng.below(14) {
            12.. => self.set_hibernated(true),
            0..3 => {
                let node = match self.rng.below(10) {
                    0..4 => self.some_replica(),
                    4..7 => self.some_pod(),
                    _ => None,
                };
                let node = node.unwrap_or_else(|| "any".into());
                self.report.fault(FaultKind::SwitchoverRequest);
                self.annotate(names::ANNOTATION_SWITCHOVER, &format!("{node}@{epoch}"));
            }
            3..5 => {
                let pods: Vec<String> = self
                    .api
                    .objects
                    .pods
                    .iter()
                    .map(|(name, pod)| format!("{name}@{}", pod.uid))
                    .collect();
                self.report.fault(FaultKind::RestartRequest);
                self.annotate(names::ANNOTATION_RESTART, &pods.join(","));
            }
            5..7 => {
                let Some(pod) = self.some_pod() else { return };
                self.report.fault(FaultKind::FenceRequest);
                self.annotate(names::ANNOTATION_FENCE, &pod);
            }
            7..8 => self.withdraw(names::ANNOTATION_FENCE),
            8 => {
                self.report.fault(FaultKind::PauseRequest);
                self.annotate(names::ANNOTATION_PAUSED, "true");
            }
            9 => self.withdraw(names::ANNOTATION_PAUSED),
            _ => self.scale(),
        }
    }

    /// Sets `spec.hibernated`.
    pub(crate) fn set_hibernated(&mut self, hibernated: bool) {
        if self.api.objects.cluster.spec.hibernated == hibernated {
            return;
        }
        if hibernated {
            self.report.fault(FaultKind::HibernateRequest);
        }
        self.note(|| format!("admin: hibernated {hibernated}"));
        self.change_spec(|spec| spec.hibernated = hibernated);
    }

    pub(crate) fn change_spec(&mut self, change: impl FnOnce(&mut StandbyClusterSpec)) {
        let cluster = Rc::make_mut(&mut self.api.objects.cluster);
        change(&mut cluster.spec);
        let generation = cluster.metadata.generation.unwrap_or(1);
        cluster.metadata.generation = Some(generation + 1);
        self.objects_changed();
    }

    /// A node outside the complete set. A switchover to it takes an extra step.
    fn some_replica(&self) -> Option<String> {
        let view = self.api.newest()?;
        let names = self.running().map(|(_, process)| &process.node);
        let mut replicas = names.filter(|node| !view.complete.contains(node));
        replicas.next().map(|node| node.name.clone())
    }

    fn some_pod(&mut self) -> Option<String> {
        let pods: Vec<String> = self.api.objects.pods.keys().cloned().collect();
        (!pods.is_empty()).then(|| pods[self.rng.index(pods.len())].clone())
    }

    fn scale(&mut self) {
        let current = self.instances();
        // A single instance has different durability guarantees, so it is never scaled.
        if current < 2 {
            return;
        }
        let to = if self.rng.permille(500) {
            current + 1
        } else {
            current - 1
        };
        let to = to.clamp(self.profile.standbys + 1, 5);
        if to == current {
            return;
        }
        self.report.fault(if to > current {
            FaultKind::ScaleUp
        } else {
            FaultKind::ScaleDown
        });
        self.note(|| format!("admin: instances {current} to {to}"));
        let to = i32::try_from(to).expect("the value fits");
        self.change_spec(|spec| spec.instances = to);
    }

    /// Resizes a group, removes it, or adds it again.
    pub(crate) fn scale_group(&mut self, group: usize) {
        let profile = self.profile.groups[group].clone();
        let to = self.rng.index(4);
        self.report.fault(FaultKind::GroupScaled);
        self.note(|| format!("admin: group {} to {to}", profile.name));
        self.change_spec(|spec| {
            let groups = &mut spec.replica_groups;
            groups.retain(|group| group.name != profile.name);
            groups.extend((to > 0).then(|| group_spec(&profile, to)));
        });
    }

    /// Deletes the PVCs of members that a forced promotion has left behind, as the status advises.
    fn delete_diverged_volumes(&mut self) {
        let plans = (0..self.groups.len()).filter_map(|group| self.group_plan(group));
        let members = plans.flat_map(|plan| &plan.members);
        let diverged = members.filter(|member| member.state == GroupReason::Diverged);
        for name in diverged.map(|node| node.name.clone()).collect::<Vec<_>>() {
            if let Some(pvc) = self.api.objects.pvcs.get(&name).filter(|pvc| !pvc.deleting) {
                let request = ApiRequest::DeletePvc(name, pvc.uid.clone());
                self.record_fault(FaultKind::DivergedVolumeDeleted);
                self.apply_as_admin(request);
            }
        }
    }

    /// Undoes everything that keeps the cluster from healing: fencing, pausing and hibernation.
    pub fn withdraw_blocking_requests(&mut self) {
        self.withdraw(names::ANNOTATION_FENCE);
        self.withdraw(names::ANNOTATION_PAUSED);
        self.set_hibernated(false);
    }

    pub(crate) fn withdraw(&mut self, name: &str) {
        let annotations = self.api.objects.cluster.metadata.annotations.as_ref();
        if !annotations.is_some_and(|all| all.contains_key(name)) {
            return;
        }
        self.note(|| format!("admin: remove {name}"));
        let cluster = Rc::make_mut(&mut self.api.objects.cluster);
        if let Some(all) = &mut cluster.metadata.annotations {
            all.remove(name);
        }
        self.objects_changed();
    }

    /// Deletes the `StandbyCluster`.
    pub fn delete_cluster(&mut self) {
        self.note(|| "admin: delete the cluster".into());
        let cluster = Rc::make_mut(&mut self.api.objects.cluster);
        let now = jiff::Timestamp::from_second(1_700_000_000).expect("valid timestamp");
        cluster.metadata.deletion_timestamp = Some(Time(now));
        self.objects_changed();
    }

    fn approve_recovery(&mut self) {
        let adopted = self
            .running()
            .filter_map(|(_, process)| process.replica.view());
        let Some(epoch) = adopted.map(|view| view.epoch.0).max() else {
            return;
        };
        let approval = serde_json::json!({
            "cluster": "apps/db", "epoch": epoch, "by": "admin", "why": "a volume is permanently lost",
        });
        self.report.fault(FaultKind::RecoveryApproval);
        self.annotate(names::ANNOTATION_ACCEPT_RECOVERY, &approval.to_string());
    }

    fn request_promotion(&mut self) {
        let Some(view) = self.api.newest().cloned() else {
            return;
        };
        let candidates: Vec<String> = self
            .running()
            .filter(|(_, process)| view.complete.contains(&process.node))
            .map(|(_, process)| process.node.name.clone())
            .collect();
        if candidates.is_empty() {
            return;
        }
        let node = &candidates[self.rng.index(candidates.len())];
        let request = format!("{node}@{}", view.epoch);
        self.annotate(names::ANNOTATION_PROMOTE, &request);
    }

    /// Sets an annotation on the `StandbyCluster`.
    pub fn annotate(&mut self, name: &str, value: &str) {
        self.note(|| format!("admin: {name}={value}"));
        let cluster = Rc::make_mut(&mut self.api.objects.cluster);
        let all = cluster.metadata.annotations.get_or_insert_default();
        all.insert(name.to_owned(), value.to_owned());
        self.objects_changed();
    }

    /// Deletes a pod gracefully.
    pub fn admin_deletes_pod(&mut self, name: &str, uid: &str) {
        let request = ApiRequest::DeletePod(name.to_owned(), uid.to_owned(), false);
        self.apply_as_admin(request);
    }
}
