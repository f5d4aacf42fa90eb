//! Pack: finds garbage while commits go on, then has every node remove it and the old revisions.

mod collector;
mod run;
mod schedule;

pub use collector::{Collector, PackError};
pub(crate) use run::start;
pub(crate) use schedule::run_schedule;
