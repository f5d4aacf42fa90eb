//! Chooses the spec to reconcile with. An invalid edit must never stop a failover.

use std::sync::Arc;

use standby_api::{Deletion, StandbyCluster};
use standby_core::ClusterId;

use super::pod_specs::PodSpecs;
use crate::assess::hibernation;
use crate::model::{Action, Observation, Recorded, StartVerdict};
use crate::plan::Plan;
use crate::spec::sites::Role;
use crate::spec::validate::{
    Invalid, InvalidCluster, Settings, ValidatedCluster, validate, validate_for_failover,
};

/// What validation needs in addition to the resource.
pub struct SpecContext<'a> {
    /// The operator's settings.
    pub settings: &'a Settings,
    /// Returns the cluster ID of the existing view or retained PVCs, if any.
    pub adopted_id: &'a dyn Fn() -> Option<ClusterId>,
    /// Returns the highest serial number among the existing pods and PVCs.
    pub highest_serial: &'a dyn Fn() -> u32,
    /// Returns the other cluster that has the object names with this prefix, if any.
    pub name_conflict: &'a dyn Fn(&str) -> Option<String>,
}

/// Where the cluster ID comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Identity {
    /// From the view or the PVCs, which may still be deleted, or else from the resource.
    #[default]
    Found,
    /// From the resource, because the cluster starts on new volumes.
    Own,
    /// The cluster has started, and its ID never changes.
    Fixed,
}

/// The last valid spec or, if none is known, the parts of an invalid one that failover needs.
#[derive(Clone, Debug, Default)]
pub struct ActiveSpec {
    /// The spec as validated, before `role` and `pod_specs` are applied to it.
    validated: Option<ValidatedCluster>,
    role: Role,
    pub(super) pod_specs: PodSpecs,
    cluster: Option<Arc<ValidatedCluster>>,
    partial: bool,
    /// The resource could not be deserialized, for example because another version wrote it.
    undecodable: bool,
    error: Option<String>,
    /// Why `spec.hibernated` is not in effect.
    hibernation_refusal: Option<String>,
    identity: Identity,
}

impl ActiveSpec {
    /// The spec in effect, or `None` if not even a partial one could be derived.
    #[must_use]
    pub fn cluster(&self) -> Option<&Arc<ValidatedCluster>> {
        self.cluster.as_ref()
    }

    /// Whether the spec in effect was derived from an invalid one, with defaults for everything that failover does
    /// not need. No objects may be built from it, except pods for existing volumes.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.partial
    }

    /// Whether the spec in effect may lack even valid fields, because the resource could not be deserialized.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.partial && self.undecodable
    }

    /// What is wrong with the resource's spec, as a message for the user.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        let error = self.error.as_ref().or(self.hibernation_refusal.as_ref());
        error.map(String::as_str)
    }

    pub(super) fn load(
        &mut self,
        resource: &StandbyCluster,
        decode_error: Option<&str>,
        context: &SpecContext<'_>,
    ) {
        self.undecodable = decode_error.is_some();
        if let Some(error) = decode_error {
            return self.fall_back(resource, error, context);
        }
        let id = match (self.identity, &self.cluster) {
            (Identity::Fixed, Some(known)) => Some(known.id.clone()),
            (Identity::Own, _) => None,
            _ => (context.adopted_id)(),
        };
        let validated = validate(resource, context.settings, id);
        match validated.and_then(|cluster| check_names(cluster, context)) {
            Ok(mut cluster) => {
                cluster.read_withdrawals(resource, true);
                (self.error, self.partial) = (None, false);
                if self.validated.as_ref() != Some(&cluster) {
                    self.validated = Some(cluster);
                    self.derive();
                }
            }
            Err(error) => self.fall_back(resource, &error.to_string(), context),
        }
    }

    /// Takes the cluster ID that `plan` implies from the next load on. Returns whether that is another.
    pub(super) fn follow_start(&mut self, observation: &Observation, plan: &Plan) -> bool {
        self.identity = match &plan.start {
            start if start.verdict == StartVerdict::Started => Identity::Fixed,
            start if start.needs_new_volumes() && observation.recorded == Recorded::Absent => {
                Identity::Own
            }
            _ => Identity::Found,
        };
        let cluster = &observation.cluster;
        self.identity == Identity::Own && cluster.id.0 != cluster.start.uid && self.error.is_none()
    }

    pub(super) fn set_role(&mut self, role: Role) {
        if self.role != role {
            self.role = role;
            self.derive();
        }
    }

    /// The spec with the operator's node image, even if the cluster does not have that yet.
    pub(super) fn specified(&self) -> Option<&ValidatedCluster> {
        self.validated.as_ref()
    }

    /// Whether the operator's node image needs a slot here, and no node has become healthy with it yet.
    pub(super) fn is_behind(&self) -> bool {
        self.specified()
            .is_some_and(|cluster| self.pod_specs.behind(cluster).is_some())
    }

    pub(super) fn set_admitted(&mut self, admitted: bool) {
        if self.pod_specs.admitted != admitted {
            self.pod_specs.admitted = admitted;
            self.derive();
        }
    }

    /// Notes whether any pod needs no credentials, so that the policy opens only after the last is gone.
    pub(super) fn note_open_pods(&mut self, observation: &Observation) {
        let mut pods = observation.all_nodes().flat_map(|(_, facts)| &facts.pod);
        let has_open_pod = pods.any(|pod| pod.needs_no_credentials);
        if self.pod_specs.has_open_pod != has_open_pod {
            self.pod_specs.has_open_pod = has_open_pod;
            self.derive();
        }
    }

    /// Derives missing last healthy specs from the pods, and makes `observation` reflect them.
    pub(super) fn infer_last_healthy(&mut self, observation: &mut Observation) {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !self.partial)
            && self.pod_specs.infer(cluster, observation)
        {
            self.derive();
            let cluster = self.cluster.as_ref().expect("the spec is still there");
            observation.cluster.update_pod_specs(cluster);
        }
    }

    /// Withholds a hibernation that could lose the data, and makes `observation` reflect that. One that
    /// `has_begun`, or has no pod to delete, stands.
    pub(super) fn review_hibernation(&mut self, observation: &mut Observation, has_begun: bool) {
        let Some(spec) = &self.validated else { return };
        let has_pods = observation
            .all_nodes()
            .any(|(_, facts)| facts.pod.is_some());
        let is_running = self.hibernation_refusal.is_some() || (has_pods && !has_begun);
        let is_checked = spec.hibernated && !spec.storage.hibernate_on_local_disks && is_running;
        let refusal = is_checked
            .then(|| hibernation::refusal(observation))
            .flatten();
        if refusal != self.hibernation_refusal {
            observation.cluster.hibernated = spec.hibernated && refusal.is_none();
            self.hibernation_refusal = refusal;
            self.derive();
        }
    }

    /// Records the trials that have passed or failed in `plan`.
    pub(super) fn record_trials(&mut self, observation: &Observation, plan: &Plan) {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !self.partial)
            && self.pod_specs.record(cluster, observation, plan)
        {
            self.derive();
        }
    }

    /// Derives the spec in effect. No node of a replica cluster may take over, whatever its group.
    fn derive(&mut self) {
        self.cluster = self.validated.clone().map(|mut cluster| {
            cluster.hibernated &= self.hibernation_refusal.is_none();
            cluster.sites.role = self.role.clone();
            cluster.never_promoted = cluster.sites.is_replica();
            for group in &mut cluster.groups {
                group.never_promoted |= cluster.never_promoted;
            }
            self.pod_specs.apply(&mut cluster);
            Arc::new(cluster)
        });
    }

    fn fall_back(&mut self, resource: &StandbyCluster, error: &str, context: &SpecContext<'_>) {
        if self.cluster.is_none() || self.partial {
            let id = (context.adopted_id)();
            let serial = (context.highest_serial)();
            let partial = validate_for_failover(resource, context.settings, id, serial);
            self.partial = partial.is_some();
            self.validated = partial;
            self.derive();
        }
        if let Some(valid) = &mut self.validated {
            let before = valid.clone();
            // The API server enforces deletion protection even in an invalid spec, so the user relies on it.
            valid.protected |= resource.spec.deletion_protection;
            // The author of an invalid edit relies on `Retain` too, and a deletion cannot be undone.
            valid.storage.retain |= resource.spec.storage.deletion_policy == Deletion::Retain;
            // Users that are missing from an unreadable spec have not been removed.
            if self.undecodable && resource.spec.etcd.users.is_none() {
                valid.read_revocation(resource);
            } else {
                valid.read_withdrawals(resource, false);
            }
            if *valid != before {
                self.derive();
            }
        }
        let consequence = if self.partial {
            "until this is fixed, the operator only fails over and recreates missing pods"
        } else {
            "the last valid spec remains in effect"
        };
        self.error = Some(format!("{error}; {consequence}"));
    }

    /// Whether enough of the spec is known to execute `action`.
    pub(super) fn suffices_for(&self, action: &Action, observation: &Observation) -> bool {
        !self.partial || (!self.undecodable && action.restarts_existing_node(observation))
    }
}

/// Group `eu` of cluster `db` would have the same pods and Service as a cluster named `db-eu`.
fn check_names(
    cluster: ValidatedCluster,
    context: &SpecContext<'_>,
) -> Result<ValidatedCluster, InvalidCluster> {
    let conflict = |spec: &ValidatedCluster| {
        let prefix = spec.prefix();
        let owner = (context.name_conflict)(&prefix)?;
        let field = match &spec.group {
            Some(group) => format!("spec.replicaGroups[{group}]"),
            None => "metadata.name".to_owned(),
        };
        let problem = format!(
            "the names {prefix}-N and {prefix}-ro belong to cluster {owner}; choose another name, \
             or delete that cluster and its PVCs if its data is not needed"
        );
        Some(Invalid::within(field, problem))
    };
    let all = [&cluster].into_iter().chain(&cluster.groups);
    let errors: Vec<Invalid> = all.filter_map(conflict).collect();
    if errors.is_empty() {
        Ok(cluster)
    } else {
        Err(InvalidCluster(errors))
    }
}
