//! Rolling updates: which pod is replaced next, and how many pods a drain must leave running.
//!
//! At most one node is taken out of service at a time, and only while all the others are healthy.
//! Replicas go first, then the standby once another node has replaced it, and the primary last
//! after a switchover. The next step is derived on every reconcile, so a new operator resumes a
//! rollout midway. A new pod spec first goes through a [`trial`] on one pod. An update that gives a
//! full primary or standby more [`space`] waits for neither a maintenance window nor a replica that
//! is down.

mod availability;
mod due;
pub(crate) mod evacuation;
pub(crate) mod separation;
pub(crate) mod space;
mod step;
pub(crate) mod trial;
mod volumes;

pub(crate) use availability::{
    check_may_disrupt, check_others_stable, is_not_running, min_available,
};
pub(crate) use due::{Due, due, is_due};
pub use step::RolloutStep;
pub(crate) use step::{demotion_reason, leaving_reason, next_step, standby_leaving_reason};
pub(crate) use volumes::{
    check_class_change, check_data_fits, in_other_class, in_replacement_order,
};
