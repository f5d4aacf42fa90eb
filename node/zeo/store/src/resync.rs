//! Resync: a stream of the transactions that a receiver lacks, which resumes after a break.
//!
//! The receiver appends to what it holds and keeps serving its old state. The stream ends with the
//! objects that survived the source's last pack, the open stages and the source's summary.

mod block_map;
mod receiver;
mod source;
mod wire;

pub(crate) use receiver::{Receiver, cursor};
pub(crate) use source::Source;
