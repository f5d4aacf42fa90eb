//! What the user asks for: the validated spec, the failover policy and requests in annotations.

pub mod backup;
pub mod certificates;
mod embedded;
pub mod groups;
pub mod interface;
mod invalid;
pub mod last_healthy;
pub mod ledger;
pub(crate) mod metadata;
pub mod pod_settings;
pub mod pod_template;
pub mod policy;
pub mod references;
pub mod relay;
pub mod requests;
pub(crate) mod requirements;
pub mod scheduling;
pub mod scrub;
pub mod services;
pub mod sites;
pub mod users;
pub mod validate;
mod validated;
pub mod withdrawals;

pub(crate) use standby_api::quantity;
