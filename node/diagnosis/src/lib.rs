//! What fills a database ([`usage`]) and who loads it ([`top`]), as nodes count it and the plugin
//! reads it. No report holds a value, and every name in one is [escaped](text::escape).

#![forbid(unsafe_code)]

pub mod client;
pub mod endpoint;
mod groups;
pub mod limits;
pub mod text;
pub mod top;
pub mod usage;

pub use groups::Grouping;
