//! The layout that keeps the records in the tables of a fjall store, next to the hot keys.
//!
//! The store itself serves reads and writes. This module adds what only records need: a long-lived
//! [image] for resyncing another node, and a full merge to [reclaim] the space of deleted records.

mod image;
mod reclaim;

pub(super) use self::image::Image;
pub(super) use self::reclaim::{check_free_space, merge_all, spare_bytes};
