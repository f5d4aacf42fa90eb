//! What the user asks for: the validated spec, the failover policy and requests in annotations.

pub mod groups;
pub mod interface;
mod invalid;
pub mod policy;
pub(crate) mod quantity;
pub mod requests;
pub mod sites;
pub mod validate;
