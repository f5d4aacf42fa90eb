//! Validates `placement.affinity` and `placement.topologySpreadConstraints`.

use k8s_openapi::api::core::v1::{Affinity, TopologySpreadConstraint};
use standby_api::Placement;

use super::embedded;
use super::invalid::Invalid;

/// The user's scheduling constraints.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scheduling {
    /// The affinity of pods.
    pub affinity: Affinity,
    /// The topology spread constraints of pods.
    pub spread_constraints: Vec<TopologySpreadConstraint>,
}

/// Leaves out what the API server would refuse, so that a pod can still be recreated.
pub(super) fn validate(placement: &Placement, errors: &mut Vec<Invalid>) -> Scheduling {
    let affinity = placement.affinity.as_ref();
    let affinity =
        affinity.and_then(|given| embedded::parse("spec.placement.affinity", given, errors));
    let mut spread_constraints = Vec::new();
    for (at, given) in placement.topology_spread_constraints.iter().enumerate() {
        let field = format!("spec.placement.topologySpreadConstraints[{at}]");
        match embedded::parse(&field, given, errors) {
            Some(constraint) if is_complete(&constraint) => spread_constraints.push(constraint),
            Some(_) => errors.push(Invalid::field(
                field,
                "needs a topologyKey, a maxSkew of at least 1, and whenUnsatisfiable: \
                 DoNotSchedule or ScheduleAnyway",
            )),
            None => {}
        }
    }
    Scheduling {
        affinity: affinity.unwrap_or_default(),
        spread_constraints,
    }
}

fn is_complete(constraint: &TopologySpreadConstraint) -> bool {
    !constraint.topology_key.is_empty()
        && constraint.max_skew >= 1
        && ["DoNotSchedule", "ScheduleAnyway"].contains(&constraint.when_unsatisfiable.as_str())
}
