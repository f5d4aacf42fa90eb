//! A node's data directory: its lock, its identity and the adopted view.
//!
//! The identity is replaced atomically: write a temporary file, sync, rename, sync the directory.
//! The view is written in place, to the older of two slots. Missing and damaged files are distinct
//! errors, and neither is treated as empty.

mod checksummed;
mod directory;
mod error;
mod feed;
mod files;
mod identity;
mod repair;
mod restore;
mod scrub;
mod slots;
mod state;

pub use directory::Volume;
pub use error::VolumeError;
pub use feed::{Committed, FeedSettings, Site, StoredFeed};
pub use files::IDENTITY_FILE;
pub use identity::Identity;
pub use repair::{FileRange, MetadataFile};
pub use restore::Restore;
pub use scrub::{ScrubFile, ScrubFinding, ScrubPass, ScrubPlace, StoredScrub};
pub use state::{LEVEL_MIN, PeerAddress, StoredView};
