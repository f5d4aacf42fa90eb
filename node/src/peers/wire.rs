//! The encoding of peer messages: protobuf, with entries embedded as log frames. Decoding verifies
//! each frame's checksum.

mod forward;
mod schema;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use standby_control::v1;
use standby_core::forward::Message as Forward;
use standby_core::{ClusterId, Leases};
use standby_core::{
    Entry, Epoch, Hello, Index, LogOutline, Message, Micros, NodeId, Position, RejectReason, View,
};
use standby_store::log::{FrameContext, FrameError, decode_frame, encode_frame, frame_bytes};

pub(crate) use self::schema::WirePosition;
use self::schema::{
    WireAppend, WireBeat, WireChunk, WireCursor, WireHello, WireKind, WirePacket, WireWelcome,
};
use crate::limits::SNAPSHOT_CURSOR_BYTES;
use crate::replication::{Capabilities, Cursor};

/// A decoded peer message.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "moved once, then destructured")]
pub enum Packet {
    /// A message for the replica.
    Core(Message),
    /// A message for the replica, with fields for the connection.
    Extended(Message, Extension),
    /// A snapshot chunk.
    SnapshotChunk {
        /// Whether this is the first chunk.
        first: bool,
        /// The chunk's data.
        chunk: Bytes,
    },
    /// The snapshot is complete.
    SnapshotEnd(Position),
    /// Follower to primary: the reply to [`Message::SnapshotFollows`], which starts the snapshot.
    Cursor(Cursor),
    /// Primary to follower: what follows may use this format level.
    Level(u32),
    /// Primary to follower: why it closes the connection.
    Refused(String),
}

/// The fields of a message that the replica does not use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extension {
    /// In `Hello`: what the follower's build supports.
    Supports(Capabilities),
    /// In `HeartbeatReply`: the follower's applied index.
    Applied(Index),
    /// In forwarded commands: the format level that they may use.
    Level(u32),
}

/// An invalid peer message.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The bytes are not the expected protobuf message.
    #[error("peer message cannot be decoded: {0}")]
    Decode(#[from] prost::DecodeError),
    /// A field is missing or out of range.
    #[error("peer message: {0}")]
    Content(String),
    /// The message is intact, but this build does not know a part of it.
    #[error("a peer sent {0}; run this node with a newer image")]
    Newer(String),
}

fn missing(field: &str) -> WireError {
    WireError::Content(format!("{field} is missing"))
}

const REJECT_FOREIGN: u32 = 1;
const REJECT_ROLLED_BACK: u32 = 2;
const REJECT_LACKS_COMMITTED: u32 = 3;

/// Encodes a message.
#[must_use]
pub fn encode(message: &Message) -> Bytes {
    finish(kind_of(message))
}

/// Encodes a message with an extension.
///
/// # Panics
/// If the extension belongs to another kind of message.
#[must_use]
pub fn encode_extended(message: &Message, extension: Extension) -> Bytes {
    let mut kind = kind_of(message);
    match (&mut kind, extension) {
        (WireKind::Hello(hello), Extension::Supports(capabilities)) => {
            hello.level_max = capabilities.level_max;
        }
        (WireKind::HeartbeatReply(beat), Extension::Applied(index)) => beat.applied = Some(index.0),
        (WireKind::Forward(commands), Extension::Level(level)) => commands.level = level,
        (_, extension) => panic!("{extension:?} does not extend {message:?}"),
    }
    finish(kind)
}

fn kind_of(message: &Message) -> WireKind {
    match message {
        Message::Hello(hello) => WireKind::Hello(encode_hello(hello)),
        Message::Welcome {
            epoch,
            start,
            attempt,
            leases,
        } => WireKind::Welcome(WireWelcome {
            epoch: epoch.0,
            start: Some((*start).into()),
            attempt: *attempt,
            asks_no_leases: !leases.asked,
            awaits_no_leases: !leases.awaited,
        }),
        Message::SnapshotFollows { epoch, attempt } => WireKind::SnapshotFollows(WireWelcome {
            epoch: epoch.0,
            attempt: *attempt,
            ..WireWelcome::default()
        }),
        Message::ViewIs(view) => WireKind::ViewIs(view.into()),
        Message::Reject(RejectReason::ForeignCluster) => WireKind::Reject(REJECT_FOREIGN),
        Message::Reject(RejectReason::RolledBack) => WireKind::Reject(REJECT_ROLLED_BACK),
        Message::Reject(RejectReason::LacksCommitted) => WireKind::Reject(REJECT_LACKS_COMMITTED),
        Message::Append {
            epoch,
            previous,
            entries,
            commit,
        } => append(*epoch, *previous, *commit, encode_frames(entries)),
        Message::Ack { epoch, durable } => WireKind::Ack(beat(*epoch, 0, *durable, Micros(0))),
        Message::Heartbeat {
            epoch,
            sequence,
            commit,
            stuck,
            age,
        } => WireKind::Heartbeat(WireBeat {
            age_us: age.0,
            ..beat(*epoch, *sequence, *commit, *stuck)
        }),
        Message::HeartbeatReply {
            epoch,
            sequence,
            durable,
        } => WireKind::HeartbeatReply(beat(*epoch, *sequence, *durable, Micros(0))),
        Message::Forward(message) => forward::encode(message),
    }
}

fn encode_hello(hello: &Hello) -> WireHello {
    WireHello {
        cluster_id: hello.cluster_id.0.clone(),
        node: Some((&hello.node).into()),
        view: hello.view.as_ref().map(Into::into),
        base: Some(hello.log.base.into()),
        epochs: hello
            .log
            .epochs
            .iter()
            .map(|(e, i)| Position::new(*e, *i).into())
            .collect(),
        last: Some(hello.log.last.into()),
        commit: hello.commit.0,
        damaged: hello.damaged,
        attempt: hello.attempt,
        ..WireHello::default()
    }
}

/// Frames `entries` for an `Append`.
pub(crate) fn encode_frames(entries: &[Entry]) -> Bytes {
    let sizes = entries.iter().map(|entry| frame_bytes(entry.payload.len()));
    let mut frames = BytesMut::with_capacity(sizes.sum());
    for entry in entries {
        encode_frame(FrameContext::WIRE, 0, entry, &mut frames);
    }
    frames.freeze()
}

/// Encodes an `Append` whose entries are already framed.
#[must_use]
pub fn encode_append(epoch: Epoch, previous: Position, commit: Index, frames: Bytes) -> Bytes {
    finish(append(epoch, previous, commit, frames))
}

fn append(epoch: Epoch, previous: Position, commit: Index, frames: Bytes) -> WireKind {
    WireKind::Append(WireAppend {
        epoch: epoch.0,
        previous: Some(previous.into()),
        commit: commit.0,
        frames,
    })
}

/// Encodes a snapshot chunk.
#[must_use]
pub fn encode_chunk(first: bool, chunk: Bytes) -> Bytes {
    finish(WireKind::SnapshotChunk(WireChunk { first, chunk }))
}

/// Encodes the end of a snapshot.
#[must_use]
pub fn encode_snapshot_end(position: Position) -> Bytes {
    finish(WireKind::SnapshotEnd(position.into()))
}

/// Encodes a follower's cursor.
pub fn encode_cursor(cursor: Cursor) -> Result<Bytes, WireError> {
    let Cursor { attempt, bytes } = cursor;
    let cursor = check_cursor_size(bytes)?;
    Ok(finish(WireKind::Cursor(WireCursor { attempt, cursor })))
}

/// Encodes a format level.
#[must_use]
pub fn encode_level(level: u32) -> Bytes {
    finish(WireKind::Level(level))
}

/// Encodes the reason for closing a connection.
#[must_use]
pub fn encode_refusal(reason: String) -> Bytes {
    finish(WireKind::Refused(reason))
}

fn check_cursor_size(cursor: Bytes) -> Result<Bytes, WireError> {
    let given = cursor.len();
    if given > SNAPSHOT_CURSOR_BYTES {
        return Err(WireError::Content(format!(
            "the snapshot cursor has {given} bytes, but the limit is {SNAPSHOT_CURSOR_BYTES}"
        )));
    }
    Ok(cursor)
}

fn finish(kind: WireKind) -> Bytes {
    WirePacket { kind: Some(kind) }.encode_to_vec().into()
}

fn beat(epoch: Epoch, sequence: u64, index: Index, stuck: Micros) -> WireBeat {
    WireBeat {
        epoch: epoch.0,
        sequence,
        index: index.0,
        stuck_us: stuck.0,
        applied: None,
        age_us: 0,
    }
}

/// Decodes a message.
pub fn decode(bytes: Bytes) -> Result<Packet, WireError> {
    let kind = WirePacket::decode(bytes)?
        .kind
        .ok_or_else(|| missing("a known kind"))?;
    let extension = extension_of(&kind);
    Ok(match (decode_kind(kind)?, extension) {
        (Packet::Core(message), Some(extension)) => Packet::Extended(message, extension),
        (packet, _) => packet,
    })
}

fn extension_of(kind: &WireKind) -> Option<Extension> {
    match kind {
        WireKind::Hello(hello) if hello.level_max > 0 => Some(Extension::Supports(Capabilities {
            level_max: hello.level_max,
        })),
        WireKind::HeartbeatReply(beat) => beat.applied.map(Index).map(Extension::Applied),
        WireKind::Forward(commands) if commands.level > 0 => Some(Extension::Level(commands.level)),
        _ => None,
    }
}

fn decode_kind(kind: WireKind) -> Result<Packet, WireError> {
    Ok(Packet::Core(match kind {
        WireKind::Hello(hello) => Message::Hello(decode_hello(hello)?),
        WireKind::Welcome(welcome) => Message::Welcome {
            epoch: Epoch(welcome.epoch),
            start: welcome
                .start
                .ok_or_else(|| missing("welcome.start"))?
                .into(),
            attempt: welcome.attempt,
            leases: Leases {
                asked: !welcome.asks_no_leases,
                awaited: !welcome.awaits_no_leases,
            },
        },
        WireKind::SnapshotFollows(follows) => Message::SnapshotFollows {
            epoch: Epoch(follows.epoch),
            attempt: follows.attempt,
        },
        WireKind::ViewIs(view) => Message::ViewIs(decode_view(view)?),
        WireKind::Reject(REJECT_FOREIGN) => Message::Reject(RejectReason::ForeignCluster),
        WireKind::Reject(REJECT_ROLLED_BACK) => Message::Reject(RejectReason::RolledBack),
        WireKind::Reject(REJECT_LACKS_COMMITTED) => Message::Reject(RejectReason::LacksCommitted),
        WireKind::Reject(other) => {
            return Err(WireError::Content(format!("unknown reject reason {other}")));
        }
        WireKind::Append(append) => decode_append(append)?,
        WireKind::Ack(ack) => Message::Ack {
            epoch: Epoch(ack.epoch),
            durable: Index(ack.index),
        },
        WireKind::Heartbeat(beat) => Message::Heartbeat {
            epoch: Epoch(beat.epoch),
            sequence: beat.sequence,
            commit: Index(beat.index),
            stuck: Micros(beat.stuck_us),
            age: Micros(beat.age_us),
        },
        WireKind::HeartbeatReply(beat) => Message::HeartbeatReply {
            epoch: Epoch(beat.epoch),
            sequence: beat.sequence,
            durable: Index(beat.index),
        },
        WireKind::Forward(commands) => Message::Forward(commands.decode_commands()?),
        WireKind::ForwardRead(sequence) => Message::Forward(Forward::Read { sequence }),
        WireKind::ForwardRefused(refusal) => Message::Forward(refusal.into()),
        WireKind::Commit(notice) => Message::Forward(notice.into()),
        WireKind::SnapshotChunk(WireChunk { first, chunk }) => {
            return Ok(Packet::SnapshotChunk { first, chunk });
        }
        WireKind::SnapshotEnd(position) => return Ok(Packet::SnapshotEnd(position.into())),
        WireKind::Cursor(WireCursor { attempt, cursor }) => {
            let bytes = check_cursor_size(cursor)?;
            return Ok(Packet::Cursor(Cursor { attempt, bytes }));
        }
        WireKind::Level(level) => return Ok(Packet::Level(level)),
        WireKind::Refused(reason) => return Ok(Packet::Refused(reason)),
    }))
}

fn decode_view(view: v1::View) -> Result<View, WireError> {
    View::try_from(view).map_err(|error| WireError::Content(error.to_string()))
}

fn decode_hello(hello: WireHello) -> Result<Hello, WireError> {
    let node = hello.node.ok_or_else(|| missing("hello.node"))?;
    let node = NodeId::try_from(node).map_err(|error| WireError::Content(error.to_string()))?;
    let epochs: Vec<_> = hello
        .epochs
        .iter()
        .map(|at| (Epoch(at.epoch), Index(at.index)))
        .collect();
    if !epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1) {
        return Err(WireError::Content("hello.epochs is not ascending".into()));
    }
    Ok(Hello {
        cluster_id: ClusterId(hello.cluster_id),
        node,
        view: hello.view.map(decode_view).transpose()?,
        log: LogOutline {
            base: hello.base.ok_or_else(|| missing("hello.base"))?.into(),
            epochs,
            last: hello.last.ok_or_else(|| missing("hello.last"))?.into(),
        },
        commit: Index(hello.commit),
        damaged: hello.damaged,
        attempt: hello.attempt,
    })
}

fn decode_append(append: WireAppend) -> Result<Message, WireError> {
    let previous: Position = append
        .previous
        .ok_or_else(|| missing("append.previous"))?
        .into();
    let mut entries: Vec<Entry> = Vec::new();
    let mut rest = append.frames;
    let mut before = previous;
    while !rest.is_empty() {
        let frame = decode_frame(FrameContext::WIRE, &rest).map_err(|error| match error {
            FrameError::UnknownKind { .. } => WireError::Newer(error.to_string()),
            _ => WireError::Content(format!("append.frames: {error}")),
        })?;
        let position = frame.entry.position;
        // Checked, because a peer can send `u64::MAX`.
        let next = before.index.0.checked_add(1);
        if next != Some(position.index.0) || position.epoch < before.epoch {
            let text = format!("append.frames: {position} cannot follow {before}");
            return Err(WireError::Content(text));
        }
        before = position;
        rest = rest.slice(frame.bytes.min(rest.len())..);
        entries.push(frame.entry);
    }
    Ok(Message::Append {
        epoch: Epoch(append.epoch),
        previous,
        entries,
        commit: Index(append.commit),
    })
}

#[cfg(test)]
mod tests;
