//! A ZEO client, and the import and export of FileStorage databases through it.

#![forbid(unsafe_code)]

mod blobs;
pub mod client;
mod error;
mod export;
mod history;
mod import;
pub mod limits;
mod progress;
mod summary;

pub use client::{Client, ClientError, ClientOptions};
pub use error::{TransferError, interruptible};
pub use export::{Export, ExportOptions};
pub use import::{Import, ImportOptions};
pub use summary::Summary;
