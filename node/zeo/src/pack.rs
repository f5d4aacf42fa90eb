//! Pack: finds garbage while commits go on, then has every node remove it and the old revisions.

mod collector;
mod run;
mod schedule;
mod tally;

pub use collector::{Collector, PackError};
pub(crate) use run::{Request, run_schedule, start};
pub(crate) use schedule::Schedule;
