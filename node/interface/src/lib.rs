//! The traits between replication and a client protocol (etcd, ZEO). Replication handles entries
//! and opaque bytes; the protocol handles their outcomes.

pub mod budget;
mod bypasses;
mod cgroup;
mod connections;
mod departures;
mod interface;
pub mod limits;
mod lockdown;
mod machine;
mod memory;
mod port;
mod refusals;
mod replication;
pub mod request_log;
mod site_secrets;
pub mod tls;
pub mod units;
mod users;
mod writer;

pub use bypasses::{Bypasses, KnownRelay, StarvedRelay};
pub use cgroup::cgroups;
pub use connections::{ConnectionLimits, ConnectionSlots};
pub use departures::{Departure, Departures};
pub use interface::{
    ClientIdentity, Connecting, DamageHandler, Host, Interface, InterfaceOptions, InterfaceShared,
    KvHash, OutcomeOf, ServeError, ServeParts, StateDir, TlsSource, ZeoStatus, warn_if_exposed,
};
pub use lockdown::Lockdown;
pub use machine::{Jump, MachineError, Rebase, SnapshotChunk, SnapshotSource, StateMachine};
pub use memory::{
    SocketMemory, cgroup_memory_limit, observe_memory, report_memory, resident_bytes,
};
pub use port::{
    ListenAddress, Listener, Port, Stream, detect_dead_peer, limit_unacknowledged, limit_unsent,
    listen,
};
pub use refusals::Limit;
pub use replication::{
    LEVEL_MAX, MemberInfo, Replication, ReplicationError, ReplicationFuture, Role, RoleInfo,
    StatusInfo,
};
pub use site_secrets::SiteSecrets;
pub use standby_slots::{LogLimit, Slot, Slots, accept, probe_port, rate_limited};
pub use users::{DeclaredUsers, PushedCredentials, User, UserList, UsersStatus};
pub use writer::{OrderedReplication, ReserveUse, Writer};
