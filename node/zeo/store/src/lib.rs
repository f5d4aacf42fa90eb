//! The replicated ZODB object store: a state machine over the commit log.
//!
//! Transactions are appended to record files in tid order, blobs are files of their own, and the
//! engine holds only an index. Index changes stay in memory until a checkpoint has synced the files
//! they point to. Readers see nothing above the last published tid, so a large commit or a resync
//! is written in parts and becomes visible at once.

#![forbid(unsafe_code)]

mod command;
mod committed;
mod damage;
mod decode;
mod digest;
mod error;
mod files;
mod frame;
mod framed;
mod index;
mod inventory;
pub mod limits;
mod losses;
mod maintenance;
mod meta;
mod options;
mod part;
mod reader;
mod recent;
mod resync;
mod salvage;
mod scanner;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod view;
mod walk;
mod writer;

pub use command::{Change, Command, Commit, Metadata, StageId};
pub use committed::Committed;
pub use error::StoreError;
#[cfg(any(test, feature = "memory"))]
pub use files::MemoryFiles;
pub use files::{Directory, File, FileName, FileSystem, blob_path};
pub use frame::{BlobInfo, Record};
pub use index::{HOT_KEYS_FROM, Revision};
pub use maintenance::Maintenance;
pub use options::{DamageHook, StoreOptions};
pub use part::Part;
pub use reader::{Blob, Load, Reader, Records, Scan, Scanned, Transaction};
pub use salvage::{ReadLog, Salvage};
pub use state::{Observer, ZeoState};
pub use view::Info;
