//! ZEO's wire protocol and ZODB's data formats. Pickles are parsed, never executed.

#![forbid(unsafe_code)]

mod ids;

pub use ids::{Oid, Tid};
