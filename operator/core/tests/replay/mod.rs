//! The life of one cluster in the [simulation](crate::simulation).
//!
//! Most scenarios compare their transcript with a snapshot in `tests/snapshots/replay`. `lifecycle` and `faults`
//! check the invariants over random and exhaustive schedules.

mod bad_specs;
mod expiring_hosts;
mod faults;
mod forwarding;
mod groups;
mod late_secrets;
mod lifecycle;
mod lost_volumes;
mod outages;
mod protection;
mod rebuilds;
mod resources;
mod rollouts;
mod scenarios;
mod shared_hosts;
mod users;
mod volumes;
