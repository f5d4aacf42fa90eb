//! A ZEO client, and the commands that work through it: import, export, check, pack, usage and top.

#![forbid(unsafe_code)]

mod blobs;
mod check;
pub mod client;
mod diagnosis;
mod error;
mod export;
mod fingerprint;
pub mod history;
mod import;
pub mod limits;
mod pack;
mod progress;
pub mod remote;
mod summary;
mod walk;

pub use check::{CheckOptions, CheckReport, check, check_as_of};
pub use client::{Client, ClientError, ClientOptions};
pub use diagnosis::{top, usage};
pub use error::{TransferError, interruptible};
pub use export::{Export, ExportOptions};
pub use import::{Import, ImportOptions, end_import};
pub use pack::{PackOptions, PackReport, pack};
pub use progress::Progress;
pub use summary::Summary;
