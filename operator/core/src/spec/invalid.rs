//! Validation errors. Each message names the offending field.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::Interface;

use crate::spec::policy::WindowError;
use crate::spec::quantity;

/// No container starts in less memory.
const MEMORY_LIMIT_MIN_BYTES: u64 = 4 << 20;

/// One validation error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The path of the offending field. For a limit on a total, the words that name that total.
    pub field: String,
    problem: Problem,
}

/// What is wrong with a field.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Problem {
    /// The rest of a sentence whose subject is the field.
    Predicate(String),
    /// A sentence of its own, about the field's value or a part of it.
    Sentence(String),
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.problem {
            Problem::Predicate(problem) => write!(f, "{} {problem}", self.field),
            Problem::Sentence(problem) => write!(f, "{}: {problem}", self.field),
        }
    }
}

impl std::error::Error for Invalid {}

impl Invalid {
    /// A field cannot be used as given. `problem` is the rest of the sentence.
    pub(super) fn field(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            problem: Problem::Predicate(problem.into()),
        }
    }

    /// Something in a field cannot be used. `problem` is a sentence of its own.
    pub(crate) fn within(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            problem: Problem::Sentence(problem.into()),
        }
    }

    /// Strict durability needs at least two instances.
    pub(super) fn single_strict() -> Self {
        let problem = "1 needs spec.durability: Available, was Strict";
        Self::within("spec.instances", problem)
    }

    /// A field of the schedule or window at `parent` is malformed.
    pub(super) fn window(parent: &str, error: &WindowError) -> Self {
        Self::field(format!("{parent}.{}", error.field()), error.to_string())
    }

    /// A text does not have the required form.
    pub(super) fn form(field: &str, expected: &str, given: &str) -> Self {
        Self::field(field, format!("must be {expected}, was {given:?}"))
    }

    /// A label or annotation key is reserved for the operator.
    pub(super) fn reserved(field: &str, key: &str) -> Self {
        let problem = "is set by the operator: choose another key, outside standby.dev";
        Self::within(field, format!("{key:?} {problem}"))
    }

    /// The spec has settings of an interface that the cluster does not serve.
    pub(super) fn other_interface(field: &str, needs: Interface, given: Interface) -> Self {
        let problem = format!("needs spec.interface: {needs:?}, was {given:?}");
        Self::field(field, problem)
    }

    /// Restates an error about the cluster's field as one about the group's field of that name.
    pub(super) fn in_group(&self, group: &str) -> Self {
        let field = self.field.strip_prefix("spec.").unwrap_or(&self.field);
        let field = match field.strip_prefix("services.readOnly") {
            Some(rest) => format!("service{rest}"),
            None => field.to_owned(),
        };
        let problem = self.problem.clone();
        let relative = Self { field, problem };
        Self::within(format!("spec.replicaGroups[{group}]"), relative.to_string())
    }
}

/// The problem of a name that is not usable in the names of pods and Services.
pub(super) fn unusable_name(max: usize, given: &str) -> String {
    format!(
        "must start with a letter, contain only a-z, 0-9 and -, and have at most {max} characters, \
         was {given:?}"
    )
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
        let problem = format!("must be between {min} and {max}, was {given}");
        errors.push(Invalid::field(field, problem));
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
