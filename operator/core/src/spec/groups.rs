//! Replica groups. Each is validated into a [`ValidatedCluster`] of its own, from which its pods,
//! volumes and Service are built like the cluster's.

use standby_api::{Interface, Promotion, ReplicaGroup, StandbyClusterSpec, names};

use super::invalid::{Invalid, check_range, unusable_name};
use super::quantity;

/// Splits the name of a group's pod or PVC, `CLUSTER-GROUP-N`, into the group and the serial number.
#[must_use]
pub fn member_of<'a>(cluster: &str, node: &'a str) -> Option<(&'a str, u32)> {
    let rest = node.strip_prefix(cluster)?.strip_prefix('-')?;
    let (group, serial) = rest.rsplit_once('-')?;
    let number: u32 = serial.parse().ok()?;
    (is_valid_name(group) && number > 0 && number.to_string() == serial).then_some((group, number))
}

/// The name that the pods, PVCs and Service of a group start with.
#[must_use]
pub fn prefix(cluster: &str, group: &str) -> String {
    format!("{cluster}-{group}")
}

fn is_valid_name(name: &str) -> bool {
    names::is_valid(name, names::GROUP_NAME_LENGTH_MAX)
}

/// Checks the names and the totals, and returns the groups that have a usable name.
pub(super) fn check_list<'a>(
    spec: &'a StandbyClusterSpec,
    errors: &mut Vec<Invalid>,
) -> Vec<&'a ReplicaGroup> {
    let all = &spec.replica_groups;
    let count = i64::try_from(all.len()).unwrap_or(i64::MAX);
    let field = "the number of spec.replicaGroups";
    check_range(errors, field, count, 0, names::GROUPS_MAX.into());
    // Without groups, the check of `spec.instances` says the same.
    if !all.is_empty() {
        check_totals(spec, errors);
    }
    let mut usable: Vec<&ReplicaGroup> = Vec::new();
    for group in all {
        let given = &group.name;
        if !is_valid_name(given) {
            let problem = unusable_name(names::GROUP_NAME_LENGTH_MAX, given);
            errors.push(Invalid::within(
                "spec.replicaGroups",
                format!("a name {problem}"),
            ));
        } else if usable.iter().any(|other| other.name == *given) {
            let problem = format!("the name {given:?} is used twice");
            errors.push(Invalid::within("spec.replicaGroups", problem));
        } else {
            if group.recovery.is_some() && spec.interface != Interface::Zeo {
                let error =
                    Invalid::other_interface("spec.recovery", Interface::Zeo, spec.interface);
                errors.push(error.in_group(given));
            }
            usable.push(group);
        }
    }
    usable
}

/// `spec.instances` plus the instances of the groups that count.
fn total(spec: &StandbyClusterSpec, counts: fn(&&ReplicaGroup) -> bool) -> i64 {
    let groups = spec.replica_groups.iter().filter(counts);
    groups.fold(i64::from(spec.instances), |sum, group| {
        sum + i64::from(group.instances)
    })
}

/// The number of nodes that may take over.
pub(super) fn candidates(spec: &StandbyClusterSpec) -> i64 {
    total(spec, |group| group.promotion == Promotion::Candidate)
}

fn check_totals(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) {
    let candidates = candidates(spec);
    let all = total(spec, |_| true);
    let field = "spec.instances plus the instances of all Candidate groups";
    check_range(errors, field, candidates, 1, names::INSTANCES_MAX.into());
    let field = "spec.instances plus the instances of all spec.replicaGroups";
    check_range(errors, field, all, 1, names::NODES_MAX.into());
}

/// The cluster's spec with the group's settings in place of its own.
pub(super) fn overlay(spec: &StandbyClusterSpec, group: &ReplicaGroup) -> StandbyClusterSpec {
    let mut spec = spec.clone();
    let group = group.clone();
    spec.replica_groups = Vec::new();
    (spec.backup, spec.bootstrap) = (None, None);
    spec.instances = group.instances;
    spec.synchronous_standbys = 1;
    spec.placement = group.placement;
    spec.resources = group.resources.unwrap_or(spec.resources);
    spec.pod_template = group.pod_template.or(spec.pod_template);
    spec.services.read_only = group.service;
    let storage = &mut spec.storage;
    if let Some(size) = group.storage.size {
        let is_exceeded = |max: &mut _| quantity::whole(max) < quantity::whole(&size);
        storage.max_size.take_if(is_exceeded);
        storage.size = size;
    }
    if let Some(class) = group.storage.storage_class_name {
        storage.storage_class_name = Some(class);
    }
    if let Some(recovery) = group.recovery.filter(|_| spec.interface == Interface::Zeo) {
        spec.zeo.get_or_insert_default().recovery = recovery;
    }
    spec
}
