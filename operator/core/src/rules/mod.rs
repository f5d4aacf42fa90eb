//! Side-effect-free queries about a cluster, shared by the assessment and the planner.
//!
//! The modules depend on each other in this order: `context`; `groups`; `damage`; `longest_log`,
//! `rollout`, `takeover_grace`; `candidates`, `sync_standby`; `slow_nodes`; `switchover`;
//! `data_loss`; `site`, `volume_discard`; `routes`.

pub(crate) mod candidates;
mod context;
pub(crate) mod damage;
pub(crate) mod data_loss;
pub(crate) mod groups;
pub(crate) mod longest_log;
pub(crate) mod relay;
pub(crate) mod restore;
pub(crate) mod rollout;
pub(crate) mod routes;
pub(crate) mod site;
pub(crate) mod slow_nodes;
pub(crate) mod start;
pub(crate) mod switchover;
pub(crate) mod sync_standby;
pub(crate) mod takeover_grace;
pub(crate) mod users;
pub(crate) mod volume_discard;

pub(crate) use context::Context;
