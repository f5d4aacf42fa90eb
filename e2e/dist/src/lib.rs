//! Builds and packages Standby, and provides the other projects' programs that the tests run.

mod binaries;
pub mod cargo;
pub mod images;
pub mod install;
pub mod programs;
pub mod release;
pub mod released;
#[cfg(feature = "crds")]
pub mod values_schema;

/// The namespace of the operator.
pub const OPERATOR_NAMESPACE: &str = "standby-system";
/// The name of the Helm release.
pub const RELEASE: &str = "standby";
