//! Health evaluation of nodes from a single observation. Each verdict carries a human-readable
//! reason.

pub(crate) mod black_hole;
pub(crate) mod compatibility;
pub(crate) mod connectivity;
pub(crate) mod degraded;
pub(crate) mod disk;
pub(crate) mod eligibility;
pub(crate) mod primary;
mod readers;
pub(crate) mod shortage;
pub(crate) mod standby;

pub use connectivity::primary_lost_all_followers;
pub(crate) use readers::is_unfit;
pub use readers::may_read;
pub(crate) mod writes;
