//! The reports of which keys take up a database's space ([`usage`]) and which clients cause its load
//! ([`top`]). Nodes produce them, and the plugin reads them.
//!
//! A report never contains a stored value, and every name in it is [escaped](text::escape).

#![forbid(unsafe_code)]

pub mod archives;
pub mod client;
pub mod endpoint;
mod groups;
pub mod limits;
pub mod selftest;
pub mod text;
pub mod top;
pub mod usage;

pub use groups::Grouping;
