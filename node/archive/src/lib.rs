//! Base backups and archived log in object storage, for any interface.
//!
//! [`Batch`], [`Progress`], [`Catalog`], [`target`], [`time`], [`retention`] and [`kin`] make the decisions,
//! without I/O. [`Store`] and [`Archive`] read and write the objects, and [`replay`] restores them.
//! Comments cite the rules B1 to B10 of `docs/dev/protocol.md`.

#![forbid(unsafe_code)]

mod activity;
mod archive;
mod batch;
mod catalog;
mod clock;
mod error;
pub mod files;
mod fingerprint;
pub mod format;
pub mod kin;
pub mod limits;
mod lineage;
mod progress;
pub mod replay;
pub mod retention;
mod seam;
mod stamp;
mod store;
mod summary;
pub mod target;
pub mod time;

pub use activity::Activity;
pub use archive::{
    Archive, Audit, Neighbors, Sealed, Surveyor, Tail, clusters, find_source, has_archive,
};
pub use batch::{Batch, Break, Cursor};
pub use catalog::{Base, Catalog, Clusters, History, Range, Unusable, rfc3339};
pub use clock::SteadyClock;
pub use error::{Error, Result};
pub use fingerprint::fingerprint;
pub use format::names::{BaseId, LogId, RunId};
pub use format::record::{Cluster, Link};
pub use progress::{Cause, Progress};
pub use stamp::{Likeness, Stamp, Trail};
pub use store::{Addressing, Checksum, Store, StoreOptions, trusting};
