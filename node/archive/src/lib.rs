//! Base backups and archived log in object storage, for any interface.
//!
//! [`Batch`], [`Progress`], [`Catalog`], [`target`], [`time`] and [`retention`] make the decisions,
//! without I/O. [`Store`] and [`Archive`] read and write the objects, and [`replay`] restores them.
//! Comments cite the rules B1 to B10 of `docs/dev/protocol.md`.

#![forbid(unsafe_code)]

mod archive;
mod batch;
mod catalog;
mod clock;
mod error;
pub mod files;
pub mod format;
pub mod limits;
mod lineage;
mod progress;
pub mod replay;
pub mod retention;
mod stamp;
mod store;
pub mod target;
pub mod time;

pub use archive::{Archive, Audit, Sealed, clusters, find_source, has_archive};
pub use batch::{Batch, Break, Cursor};
pub use catalog::{Base, Catalog, Clusters, History, Range, Unusable, rfc3339};
pub use clock::SteadyClock;
pub use error::{Error, Result};
pub use format::names::BaseId;
pub use format::record::Cluster;
pub use progress::{Cause, Progress};
pub use stamp::{Likeness, Stamp, Trail};
pub use store::{Addressing, Checksum, Store, StoreOptions, trusting};
