//! The traits between replication and a client protocol (etcd, ZEO). Replication handles entries
//! and opaque bytes; the protocol handles their outcomes.

mod machine;
mod replication;
mod writer;

pub use machine::{MachineError, SnapshotChunk, SnapshotSource, StateMachine};
pub use replication::{
    MemberInfo, Replication, ReplicationError, ReplicationFuture, Role, RoleInfo, StatusInfo,
};
pub use writer::{OrderedReplication, Writer};
