//! The cases of `bench failover`: a fault, and the client that observes it.

use standby_e2e::failover::Fault;
use standby_e2e::load::application::Address;

/// A client and its way to the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    /// The harness's client with short timeouts, through `-rw`.
    Tuned,
    /// etcd's Go client with default settings.
    Default(Address),
    /// A stock ZEO client through the relay.
    Zeo,
    /// etcd's Go client with default settings, and the endpoints of three members of etcd.
    EtcdMembers,
}

impl Client {
    /// The label in the chart.
    pub fn label(self) -> &'static str {
        match self {
            Self::Tuned => "Standby, tuned client, -rw",
            Self::Default(Address::HighAvailability) => "Standby, Go client, -ha",
            Self::Default(Address::Relay) => "Standby, Go client, relay",
            Self::Default(Address::MemberPorts) => "Standby, Go client, member ports",
            Self::Default(Address::ReadWrite) => "Standby, Go client, -rw",
            Self::Default(Address::Nodes) => "Standby, Go client, list of nodes",
            Self::Zeo => "Standby, ZEO client, relay",
            Self::EtcdMembers => "etcd, Go client, list of members",
        }
    }
}

pub(super) struct FailoverCase {
    /// The name in reports and for `--only`.
    pub name: &'static str,
    pub fault: Fault,
    pub client: Client,
}

const fn case(name: &'static str, fault: Fault, client: Client) -> FailoverCase {
    FailoverCase {
        name,
        fault,
        client,
    }
}

const fn tuned(fault: Fault) -> FailoverCase {
    case(fault.name(), fault, Client::Tuned)
}

const KILLED: Fault = Fault::PrimaryKilled;
const HOST_GONE: Fault = Fault::PrimaryHostGone;
const LEADER_GONE: Fault = Fault::LeaderAndPrimaryGone;
const HA: Client = Client::Default(Address::HighAvailability);
const RELAY: Client = Client::Default(Address::Relay);
const READ_WRITE: Client = Client::Default(Address::ReadWrite);
const NODES: Client = Client::Default(Address::Nodes);

/// The faults in the order of their injection.
pub(super) const FAULTS: [Fault; 5] = [
    KILLED,
    Fault::StandbyKilled,
    Fault::Switchover,
    HOST_GONE,
    LEADER_GONE,
];

/// Within a fault, the order is that of the chart.
pub(super) static CASES: [FailoverCase; 18] = [
    case("default-primary-killed", KILLED, HA),
    case("default-primary-killed-relay", KILLED, RELAY),
    case("default-primary-killed-nodes", KILLED, NODES),
    case("default-primary-killed-rw", KILLED, READ_WRITE),
    case("zeo-primary-killed", KILLED, Client::Zeo),
    tuned(KILLED),
    case("etcd-leader-killed", KILLED, Client::EtcdMembers),
    tuned(Fault::StandbyKilled),
    tuned(Fault::Switchover),
    case("zeo-switchover", Fault::Switchover, Client::Zeo),
    case("default-host-gone-ha", HOST_GONE, HA),
    case("default-host-gone", HOST_GONE, RELAY),
    case("zeo-host-gone", HOST_GONE, Client::Zeo),
    tuned(HOST_GONE),
    case("etcd-leader-host-gone", HOST_GONE, Client::EtcdMembers),
    case("default-leader-host-gone-ha", LEADER_GONE, HA),
    case("default-leader-host-gone", LEADER_GONE, RELAY),
    tuned(LEADER_GONE),
];
