//! The protobuf schema of peer messages. An older build ignores a new field, but closes the
//! connection on a new kind, so send one only to a peer that is known to read it. Tags from 64
//! belong to the feed.

use bytes::Bytes;
use standby_control::v1;
use standby_core::{Epoch, Index, Position};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WirePosition {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireHello {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(message, optional, tag = "2")]
    pub node: Option<v1::NodeId>,
    #[prost(message, optional, tag = "3")]
    pub view: Option<v1::View>,
    #[prost(message, optional, tag = "4")]
    pub base: Option<WirePosition>,
    #[prost(message, repeated, tag = "5")]
    pub epochs: Vec<WirePosition>,
    #[prost(message, optional, tag = "6")]
    pub last: Option<WirePosition>,
    #[prost(uint64, tag = "7")]
    pub commit: u64,
    #[prost(bool, tag = "8")]
    pub damaged: bool,
    #[prost(uint64, tag = "9")]
    pub attempt: u64,
    // Tag 10 is reserved.
    #[prost(uint32, tag = "11")]
    pub level_max: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireWelcome {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(message, optional, tag = "2")]
    pub start: Option<WirePosition>,
    #[prost(uint64, tag = "3")]
    pub attempt: u64,
    // Tags 4 and 5 are reserved.
    /// This and the next are negated, so that a handshake without them asks for leases and waits for
    /// them, which is the safe reading (V5).
    #[prost(bool, tag = "6")]
    pub asks_no_leases: bool,
    #[prost(bool, tag = "7")]
    pub awaits_no_leases: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireAppend {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(message, optional, tag = "2")]
    pub previous: Option<WirePosition>,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub frames: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireBeat {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(uint64, tag = "4")]
    pub stuck_us: u64,
    #[prost(uint64, optional, tag = "5")]
    pub applied: Option<u64>,
    #[prost(uint64, tag = "6")]
    pub age_us: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireCursor {
    #[prost(uint64, tag = "1")]
    pub attempt: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub cursor: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireChunk {
    #[prost(bool, tag = "1")]
    pub first: bool,
    #[prost(bytes = "bytes", tag = "2")]
    pub chunk: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WirePacket {
    #[prost(
        oneof = "WireKind",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18"
    )]
    pub kind: Option<WireKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum WireKind {
    #[prost(message, tag = "1")]
    Hello(WireHello),
    #[prost(message, tag = "2")]
    Welcome(WireWelcome),
    #[prost(message, tag = "3")]
    SnapshotFollows(WireWelcome),
    #[prost(message, tag = "4")]
    ViewIs(v1::View),
    #[prost(uint32, tag = "5")]
    Reject(u32),
    #[prost(message, tag = "6")]
    Append(WireAppend),
    #[prost(message, tag = "7")]
    Ack(WireBeat),
    #[prost(message, tag = "8")]
    Heartbeat(WireBeat),
    #[prost(message, tag = "9")]
    HeartbeatReply(WireBeat),
    #[prost(message, tag = "10")]
    SnapshotChunk(WireChunk),
    #[prost(message, tag = "11")]
    SnapshotEnd(WirePosition),
    #[prost(message, tag = "12")]
    Cursor(WireCursor),
    #[prost(uint32, tag = "13")]
    Level(u32),
    #[prost(string, tag = "14")]
    Refused(String),
    #[prost(message, tag = "15")]
    Forward(WireCommands),
    #[prost(uint64, tag = "16")]
    ForwardRead(u64),
    #[prost(message, tag = "17")]
    ForwardRefused(WireRefusal),
    #[prost(message, tag = "18")]
    Commit(WireCommit),
}

impl From<Position> for WirePosition {
    fn from(position: Position) -> Self {
        Self {
            epoch: position.epoch.0,
            index: position.index.0,
        }
    }
}

impl From<WirePosition> for Position {
    fn from(position: WirePosition) -> Self {
        Self::new(Epoch(position.epoch), Index(position.index))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireCommands {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(fixed64, tag = "2")]
    pub run: u64,
    #[prost(message, repeated, tag = "3")]
    pub commands: Vec<WireCommand>,
    /// The format level that the commands may use.
    #[prost(uint32, tag = "4")]
    pub level: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireCommand {
    #[prost(uint64, tag = "1")]
    pub ticket: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: Bytes,
    #[prost(bool, tag = "3")]
    pub frees_space: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireRefusal {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub ticket: u64,
    /// Present if the disk is full. Any other reason is treated as overload.
    #[prost(uint64, optional, tag = "3")]
    pub free_bytes: Option<u64>,
    #[prost(uint64, tag = "4")]
    pub needed_bytes: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireCommit {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub commit: u64,
    #[prost(uint64, optional, tag = "3")]
    pub read: Option<u64>,
}
