//! Condition reasons, Event reasons and `fault` values.

mod backup;
mod event;
mod health;
mod relay;
mod storage;

pub use self::backup::BackupReason;
pub use self::event::{EventReason, EventType};
pub use self::health::HealthReason;
pub use self::relay::RelayReason;
pub use self::storage::StorageReason;
pub use crate::reasons::{ConditionReason, Fault, GroupReason, Phase, SiteReason, UnknownReason};
