//! Pack: finds garbage while commits go on, then has every node remove it and the old revisions.
//!
//! 1. The primary marks reachable objects in a bitmap. Revisions after the pack time are roots.
//! 2. Under the commit lock it marks from the last few commits, and writes `Pack` and one batch of
//!    `Garbage`. It repeats this for each batch.
//! 3. Each node removes dead revisions and their blobs, and then rewrites the record files of which
//!    enough is dead. That starts over after a crash, and pauses while the node sends a snapshot.

mod collector;
mod run;
mod schedule;
mod tally;

pub use collector::{Collector, PackError};
pub(crate) use run::{Request, run_schedule, start};
pub(crate) use schedule::Schedule;
