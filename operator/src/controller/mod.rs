//! The `StandbyCluster` controller. The supervisor runs one actor per cluster; each actor observes the
//! caches, asks the reconciler what to do, and applies the result.

mod actor;
mod apply;
pub mod supervisor;
