//! The protobuf schema of feed messages. An older build ignores a new field, but closes the
//! connection on a new kind, so send one only to a peer that is known to read it.

use standby_control::v1;

use crate::peers::wire::WirePosition;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireSubscribe {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(message, optional, tag = "3")]
    pub base: Option<WirePosition>,
    #[prost(message, repeated, tag = "4")]
    pub epochs: Vec<WirePosition>,
    #[prost(message, optional, tag = "5")]
    pub last: Option<WirePosition>,
    #[prost(uint64, tag = "6")]
    pub commit: u64,
    #[prost(bool, tag = "7")]
    pub probe: bool,
    #[prost(string, tag = "8")]
    pub interface: String,
    // Tag 9 is reserved.
    #[prost(uint32, tag = "10")]
    pub level_max: u32,
    #[prost(bool, tag = "11")]
    pub reads_stamps: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireStamp {
    #[prost(message, optional, tag = "1")]
    pub after: Option<WirePosition>,
    #[prost(uint64, optional, tag = "2")]
    pub unix_ms: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireBaseInfo {
    #[prost(message, optional, tag = "1")]
    pub position: Option<WirePosition>,
    #[prost(uint64, tag = "2")]
    pub history: u64,
    #[prost(uint64, tag = "3")]
    pub mark: u64,
    #[prost(uint64, tag = "4")]
    pub unix_ms: u64,
    #[prost(message, optional, tag = "5")]
    pub stamp_after: Option<WirePosition>,
    #[prost(uint64, optional, tag = "6")]
    pub stamp_unix_ms: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WirePing {
    #[prost(uint64, tag = "1")]
    pub sent_at_us: u64,
    #[prost(uint64, tag = "2")]
    pub commit: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireAnnounce {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireState {
    #[prost(uint64, tag = "1")]
    pub commit: u64,
    #[prost(uint64, optional, tag = "2")]
    pub age_us: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub silent_us: Option<u64>,
    #[prost(uint64, tag = "4")]
    pub lag_bytes: u64,
    #[prost(message, optional, tag = "5")]
    pub view: Option<v1::View>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireAccepted {
    #[prost(message, optional, tag = "1")]
    pub start: Option<WirePosition>,
    #[prost(message, optional, tag = "2")]
    pub state: Option<WireState>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireHeartbeat {
    #[prost(uint64, tag = "1")]
    pub echo_us: u64,
    #[prost(message, optional, tag = "2")]
    pub state: Option<WireState>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireRefusal {
    #[prost(uint32, tag = "1")]
    pub kind: u32,
    #[prost(string, tag = "2")]
    pub detail: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WirePacket {
    #[prost(
        oneof = "WireKind",
        tags = "64, 65, 66, 67, 68, 69, 70, 71, 72, 73, 74, 75, 76"
    )]
    pub kind: Option<WireKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum WireKind {
    #[prost(message, tag = "64")]
    Subscribe(WireSubscribe),
    #[prost(message, tag = "65")]
    Ping(WirePing),
    #[prost(message, tag = "66")]
    Announce(WireAnnounce),
    #[prost(message, tag = "67")]
    Accepted(WireAccepted),
    #[prost(message, tag = "68")]
    Heartbeat(WireHeartbeat),
    #[prost(message, tag = "69")]
    Released(()),
    #[prost(message, tag = "70")]
    Refused(WireRefusal),
    #[prost(message, tag = "71")]
    Announced(()),
    #[prost(message, tag = "72")]
    CursorWanted(()),
    /// Without a log.
    #[prost(message, tag = "73")]
    Base(WireSubscribe),
    #[prost(message, tag = "74")]
    BaseInfo(WireBaseInfo),
    /// Needs the feature `losses`.
    #[prost(uint64, tag = "75")]
    Losses(u64),
    /// Needs `reads_stamps` in the handshake.
    #[prost(message, tag = "76")]
    Stamp(WireStamp),
}
