//! Schedules background writes. Groups, backups and each route have a lane of their own, so that
//! their slow or rejected calls hold back neither the cluster's nor each other's.

mod apply_schedule;
mod backup;
mod groups;
mod inputs;
mod lanes;
mod routes;
mod scheduler;
mod slices;
mod work;

pub use self::apply_schedule::ApplySchedule;
pub use self::backup::BackupsDone;
pub use self::groups::{GroupWrite, GroupsBatch, GroupsDone};
pub use self::inputs::{CachedObjects, WriteError, WriteResult};
pub(super) use self::lanes::Lanes;
pub use self::routes::{RouteBatch, RouteDone, RouteObjects, Urgency};
pub use self::scheduler::{Batch, BatchDone, Schedule};
pub use self::slices::{Digest, Slices};
pub use self::work::BackgroundWork;
