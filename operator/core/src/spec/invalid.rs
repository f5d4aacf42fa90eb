//! Validation errors. Each message names the offending field.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::Interface;

use crate::spec::quantity;

/// No container starts in less memory.
const MEMORY_LIMIT_MIN_BYTES: u64 = 4 << 20;

/// One validation error. It has a variant of its own only if code must recognize it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// A number is out of range.
    #[error("{field} must be between {min} and {max}, was {given}")]
    Range {
        /// The field's path.
        field: &'static str,
        /// The lower bound, inclusive.
        min: i64,
        /// The upper bound, inclusive.
        max: i64,
        /// The rejected value.
        given: i64,
    },
    /// Strict durability needs at least two instances.
    #[error("spec.instances: 1 needs spec.durability: Available, was Strict")]
    SingleStrict,
    /// The failure detection thresholds contradict each other.
    #[error(
        "spec.failover.detection.silenceMinMs must be at least {min} and at most {max}, was {given}"
    )]
    Silence {
        /// Twice the heartbeat interval.
        min: i64,
        /// The value of `silenceMaxMs`.
        max: i64,
        /// The rejected value.
        given: i64,
    },
    /// Any other error, as its message.
    #[error("{0}")]
    Other(String),
}

impl Invalid {
    /// A field cannot be used as given. `problem` is the rest of the sentence.
    pub(super) fn field(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Other(format!("{} {}", field.into(), problem.into()))
    }

    /// A text does not have the required form.
    pub(super) fn form(field: &str, expected: &str, given: &str) -> Self {
        Self::field(field, format!("must be {expected}, was {given:?}"))
    }

    /// A label or annotation key is reserved for the operator.
    pub(super) fn reserved(field: &str, key: &str) -> Self {
        Self::Other(format!(
            "{field}: {key:?} is set by the operator: choose another key, outside standby.dev"
        ))
    }

    /// The spec has settings of an interface that the cluster does not serve.
    pub(super) fn other_interface(field: &str, needs: Interface, given: Interface) -> Self {
        let problem = format!("needs spec.interface: {needs:?}, was {given:?}");
        Self::field(field, problem)
    }

    /// A name is not usable in the names of pods and Services.
    pub(super) fn name(field: &str, max: usize, given: &str) -> Self {
        Self::Other(format!(
            "{field} must start with a letter, contain only a-z, 0-9 and -, and have at most \
             {max} characters, was {given:?}"
        ))
    }

    /// Restates an error about the cluster's field as one about the group's field of that name.
    pub(super) fn in_group(&self, group: &str) -> Self {
        let message = self.to_string();
        let problem = message.strip_prefix("spec.").unwrap_or(&message);
        let problem = match problem.strip_prefix("services.readOnly") {
            Some(rest) => format!("service{rest}"),
            None => problem.to_owned(),
        };
        Self::Other(format!("spec.replicaGroups[{group}]: {problem}"))
    }
}

/// Appends an error unless `given` is within `min..=max`. Returns `given`, or 0 if it is negative.
pub(super) fn check_range(
    errors: &mut Vec<Invalid>,
    field: &'static str,
    given: i64,
    min: i64,
    max: i64,
) -> u64 {
    if given < min || given > max {
        errors.push(Invalid::Range {
            field,
            min,
            max,
            given,
        });
    }
    u64::try_from(given).unwrap_or_default()
}

/// Appends an error about `given` if it yielded no `value`.
pub(super) fn or_error(
    value: Option<u64>,
    field: &'static str,
    expected: &'static str,
    given: &str,
    errors: &mut Vec<Invalid>,
) -> Option<u64> {
    if value.is_none() {
        errors.push(Invalid::form(field, expected, given));
    }
    value
}

/// All validation errors of a resource.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct InvalidCluster(pub Vec<Invalid>);

/// Whether no container can start within `limit`. Zero means no limit.
pub(super) fn is_unusable_memory_limit(limit: &Quantity) -> bool {
    quantity::whole(limit).is_some_and(|bytes| (1..MEMORY_LIMIT_MIN_BYTES).contains(&bytes))
}

/// Rejects an unusable memory limit in the resources at `field`. The usual mistake is `512m`, which
/// the API server accepts although it means half a byte.
pub(super) fn check_memory_limit(
    errors: &mut Vec<Invalid>,
    field: &str,
    limits: Option<&BTreeMap<String, Quantity>>,
) {
    let limit = limits.and_then(|limits| limits.get("memory"));
    if let Some(Quantity(given)) = limit.filter(|limit| is_unusable_memory_limit(limit)) {
        let problem =
            format!("is too small for any process, was {given:?}; write mebibytes as in 512Mi");
        errors.push(Invalid::field(format!("{field}.limits.memory"), problem));
    }
}
