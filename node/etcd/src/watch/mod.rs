//! Watches: an I/O-free core with the rules, and a hub that feeds it events and wakes streams. Only
//! committed and applied changes reach it (V6).

mod core;
mod encode;
mod event;
mod history;
mod hub;
mod interests;
mod metrics;
mod plan;
mod queue;
mod range;
mod stream;
mod watcher;

#[cfg(test)]
mod tests;

pub use self::core::{WatchCore, WatchCounts};
pub use event::SharedEvent;
pub use history::{HistoryChunk, HistoryError, Interest, KeyFilter, RevisionEvents};
pub use hub::{WatchHub, WatchStream};
pub use metrics::register_metrics;
pub use plan::{Deliveries, ReadPlan};
pub use queue::{Item, ItemKind, NO_WATCH, delivery_bytes, size_of_event};
pub use range::{EmptyRange, KeyRange, RangeIndex};
pub use stream::StreamId;
pub use watcher::EventOptions;
