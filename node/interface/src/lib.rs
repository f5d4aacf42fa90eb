//! The traits between replication and a client protocol (etcd, ZEO). Replication handles entries
//! and opaque bytes; the protocol handles their outcomes.

mod interface;
mod machine;
mod port;
mod replication;
mod writer;

pub use interface::{
    Connecting, DamageHandler, Host, Interface, InterfaceOptions, OutcomeOf, ServeError,
    ServeParts, StateDir, TlsSource, warn_if_exposed,
};
pub use machine::{MachineError, SnapshotChunk, SnapshotSource, StateMachine};
pub use port::{ListenAddress, Listener, Port, Stream};
pub use replication::{
    MemberInfo, Replication, ReplicationError, ReplicationFuture, Role, RoleInfo, StatusInfo,
};
pub use writer::{OrderedReplication, Writer};
