//! A ZEO client, and the import and export of FileStorage databases through it.

#![forbid(unsafe_code)]

pub mod client;
pub mod limits;

pub use client::{Client, ClientError, ClientOptions};
