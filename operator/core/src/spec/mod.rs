//! The validated form of a `StandbyCluster` spec.

mod invalid;
pub(crate) mod quantity;
pub mod validate;
