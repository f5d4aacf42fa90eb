//! Validation errors. Each message names the offending field.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::{Interface, names};

use crate::spec::policy::WindowError;
use crate::spec::quantity;

/// No container starts in less memory.
const MEMORY_LIMIT_MIN_BYTES: u64 = 4 << 20;

/// One validation error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The name is not usable as a prefix for pod and Service names.
    #[error(
        "metadata.name must start with a letter, contain only a-z, 0-9 and -, and have at most \
         {max} characters, was {given:?}",
        max = names::CLUSTER_NAME_LENGTH_MAX
    )]
    Name {
        /// The rejected name.
        given: String,
    },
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
    /// The spec has settings of an interface that the cluster does not serve.
    #[error("{field} needs spec.interface: {needs:?}, was {given:?}")]
    OtherInterface {
        /// The path of the settings.
        field: &'static str,
        /// The interface that they belong to.
        needs: Interface,
        /// The cluster's interface.
        given: Interface,
    },
    /// The ZEO pack schedule is malformed.
    #[error("spec.zeo.pack.{problem}")]
    PackSchedule {
        /// The parse error.
        problem: WindowError,
    },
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
    /// A maintenance window is malformed.
    #[error("spec.maintenance.windows[{at}].{problem}")]
    Window {
        /// The window's index in the list.
        at: usize,
        /// The parse error.
        problem: WindowError,
    },
    /// A label or annotation key is reserved for the operator.
    #[error("{field}: {key:?} is set by the operator: choose another key, outside standby.dev")]
    Reserved {
        /// The field's path.
        field: &'static str,
        /// The rejected key.
        key: String,
    },
    /// A text does not have the required form.
    #[error("{field} must be {expected}, was {given:?}")]
    Form {
        /// The field's path.
        field: &'static str,
        /// What is valid.
        expected: &'static str,
        /// The rejected value.
        given: String,
    },
    /// A field cannot be used as given.
    #[error("{field} {problem}")]
    Field {
        /// The field's path.
        field: String,
        /// The rest of the sentence.
        problem: String,
    },
    /// A resource request exceeds its limit.
    #[error("spec.resources: requests.{name} ({request}) must be at most limits.{name} ({limit})")]
    Resources {
        /// The resource's name.
        name: String,
        /// The requested amount.
        request: String,
        /// The limit.
        limit: String,
    },
    /// A group's name is not usable in pod and Service names.
    #[error(
        "spec.replicaGroups: a name must start with a letter, contain only a-z, 0-9 and -, and \
         have at most {max} characters, was {given:?}",
        max = names::GROUP_NAME_LENGTH_MAX
    )]
    GroupName {
        /// The rejected name.
        given: String,
    },
    /// Two groups have the same name.
    #[error("spec.replicaGroups: the name {given:?} is used twice")]
    DuplicateGroup {
        /// The repeated name.
        given: String,
    },
    /// A setting of one group is invalid.
    #[error("spec.replicaGroups[{group}]: {problem}")]
    Group {
        /// The group's name.
        group: String,
        /// The error, with field paths relative to the group.
        problem: String,
    },
    /// Another cluster has the names that this cluster or one of its groups needs.
    #[error(
        "{field}: the names {prefix}-N and {prefix}-ro belong to cluster {owner}; choose another \
         name, or delete that cluster and its PVCs if its data is not needed"
    )]
    NameTaken {
        /// The field that the names are derived from.
        field: String,
        /// What the names start with.
        prefix: String,
        /// The other cluster.
        owner: String,
    },
}

impl Invalid {
    pub(super) fn field(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Field {
            field: field.into(),
            problem: problem.into(),
        }
    }

    pub(super) fn form(field: &'static str, expected: &'static str, given: &str) -> Self {
        Self::Form {
            field,
            expected,
            given: given.to_owned(),
        }
    }

    /// Restates an error about the cluster's field as one about the group's field of that name.
    pub(super) fn in_group(&self, group: &str) -> Self {
        let message = self.to_string();
        let problem = message.strip_prefix("spec.").unwrap_or(&message);
        let problem = match problem.strip_prefix("services.readOnly") {
            Some(rest) => format!("service{rest}"),
            None => problem.to_owned(),
        };
        Self::Group {
            group: group.to_owned(),
            problem,
        }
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
