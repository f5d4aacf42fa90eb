//! The ordered key-value engine under the state machine.
//!
//! An engine is a materialized view of the log. Writes are atomic, but durable only after
//! [`Engine::persist`]. Writes lost in a crash are replayed from the log.
//!
//! [`FjallEngine`] is the production engine. Its modules form layers, and each imports only from
//! those below it:
//! 1. `fjall_engine` holds the current database, which `resync` and `convert` replace. `salvage`
//!    reads a damaged one.
//! 2. `database` passes each call to its segments, or to its store if it has none.
//! 3. `segments` holds etcd's records.
//! 4. `fjall` wraps one database of the fjall LSM tree, which holds all other pairs.

mod convert;
mod damage;
mod database;
mod directory;
mod error;
mod fjall;
mod fjall_engine;
mod interface;
#[cfg(feature = "memory-engine")]
mod memory;
mod options;
mod resync;
mod salvage;
mod segments;

pub use self::damage::Gap;
pub use self::error::{EngineError, EngineErrorKind};
pub use self::fjall::AfterBreak;
pub use self::fjall_engine::FjallEngine;
pub use self::interface::{Batch, Engine, EngineSnapshot, Pair, PairIter, Reclaimed};
#[cfg(feature = "memory-engine")]
pub use self::memory::{Content, MemoryEngine};
pub use self::options::{DamageHook, FjallOptions, Summarize};
pub use self::salvage::Remains;
