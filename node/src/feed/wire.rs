//! The encoding of feed messages. Entries, snapshots and format levels travel in the peer protocol's
//! packets, so the feed's own kinds use tags above those.

mod schema;

use bytes::Bytes;
use prost::Message as _;
use standby_archive::Stamp;
use standby_core::feed::{BaseInfo, Failure, FailureKind, Reply, Request, SourceState, Subscribe};
use standby_core::{ClusterId, Epoch, Index, LogOutline, Message, Micros, Position, View};

use self::schema::{
    WireAccepted, WireAnnounce, WireBaseInfo, WireHeartbeat, WireKind, WirePacket, WirePing,
    WireRefusal, WireStamp, WireState, WireSubscribe,
};
use crate::limits::FEED_TEXT_CHARS_MAX;
use crate::peers::wire::{self as peer, WireError};
use crate::replication::Capabilities;

/// What a subscriber's process can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// The name of its client protocol.
    pub interface: String,
    /// Its highest format level.
    pub capabilities: Capabilities,
    /// It is an archiver that reads [`Packet::Stamp`].
    pub reads_stamps: bool,
}

/// A decoded feed message.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "moved once, then destructured")]
pub enum Packet {
    /// To a source. A handshake carries the subscriber's build.
    Request(Request, Option<Build>),
    /// To a subscriber.
    Reply(Reply),
    /// To a subscriber: the snapshot starts once it has sent its cursor.
    CursorWanted,
    /// To an archiver: the snapshot that follows, and the stamp of the log before it if known.
    BaseInfo(BaseInfo, Option<Stamp>),
    /// To an archiver, before the end of a snapshot with losses: the number of lost parts.
    Losses(u64),
    /// To an archiver, before its probe is accepted: the stamp of the log up to the probe's position.
    Stamp(Stamp),
    /// A packet of the peer protocol other than entries.
    Peer(peer::Packet),
}

/// The kinds of failure by their number on the wire, which starts at 1. Only append to this list.
const FAILURE_KINDS: [FailureKind; 10] = [
    FailureKind::Unreachable,
    FailureKind::Behind,
    FailureKind::Diverged,
    FailureKind::OtherCluster,
    FailureKind::OtherInterface,
    FailureKind::NewerFormat,
    FailureKind::SiteNotListed,
    FailureKind::CertificateRejected,
    FailureKind::CertificateExpired,
    FailureKind::NoCredential,
];

/// Encodes a request of a process with this `build`.
#[must_use]
pub fn encode_request(request: &Request, build: &Build) -> Bytes {
    finish(match request {
        Request::Subscribe(subscribe) => {
            let log = &subscribe.log;
            let epochs = log.epochs.iter();
            WireKind::Subscribe(WireSubscribe {
                base: Some(log.base.into()),
                epochs: epochs.map(|(e, i)| Position::new(*e, *i).into()).collect(),
                last: Some(log.last.into()),
                commit: subscribe.commit.0,
                probe: subscribe.probe,
                ..introduction(&subscribe.cluster_id, &subscribe.name, build)
            })
        }
        Request::Base { cluster_id, name } => WireKind::Base(introduction(cluster_id, name, build)),
        Request::Ping { sent_at, commit } => WireKind::Ping(WirePing {
            sent_at_us: sent_at.0,
            commit: commit.0,
        }),
        Request::Announce { cluster_id, epoch } => WireKind::Announce(WireAnnounce {
            cluster_id: cluster_id.0.clone(),
            epoch: epoch.0,
        }),
    })
}

fn introduction(cluster_id: &ClusterId, name: &str, build: &Build) -> WireSubscribe {
    WireSubscribe {
        cluster_id: cluster_id.0.clone(),
        name: name.to_owned(),
        interface: build.interface.clone(),
        level_max: build.capabilities.level_max,
        reads_stamps: build.reads_stamps,
        ..WireSubscribe::default()
    }
}

/// Encodes [`Packet::BaseInfo`].
#[must_use]
pub fn encode_base_info(info: BaseInfo, stamp: Option<Stamp>) -> Bytes {
    finish(WireKind::BaseInfo(WireBaseInfo {
        position: Some(info.position.into()),
        history: info.history.0,
        mark: info.mark,
        unix_ms: info.unix_ms,
        stamp_after: stamp.map(|stamp| stamp.after.into()),
        stamp_unix_ms: stamp.and_then(|stamp| stamp.unix_ms),
    }))
}

/// Encodes a reply.
#[must_use]
pub fn encode_reply(reply: Reply) -> Bytes {
    finish(match reply {
        Reply::Accepted { start, state } => WireKind::Accepted(WireAccepted {
            start: start.map(Into::into),
            state: Some(encode_state(&state)),
        }),
        Reply::Entries { previous, entries } => {
            return peer::encode(&Message::Append {
                epoch: Epoch(0),
                previous,
                entries,
                commit: Index(0),
            });
        }
        Reply::Heartbeat { echo, state } => WireKind::Heartbeat(WireHeartbeat {
            echo_us: echo.0,
            state: Some(encode_state(&state)),
        }),
        Reply::Released => WireKind::Released(()),
        Reply::Refused(Failure { kind, detail }) => {
            let mut numbered = (1..).zip(FAILURE_KINDS);
            let kind = numbered.find_map(|(number, known)| (known == kind).then_some(number));
            WireKind::Refused(WireRefusal {
                kind: kind.unwrap_or_default(),
                detail,
            })
        }
        Reply::Announced => WireKind::Announced(()),
    })
}

/// Encodes [`Reply::Entries`] whose entries are already framed.
#[must_use]
pub fn encode_entries(previous: Position, frames: Bytes) -> Bytes {
    peer::encode_append(Epoch(0), previous, Index(0), frames)
}

/// Encodes [`Packet::CursorWanted`].
#[must_use]
pub fn encode_cursor_wanted() -> Bytes {
    finish(WireKind::CursorWanted(()))
}

/// Encodes [`Packet::Losses`].
#[must_use]
pub fn encode_losses(count: u64) -> Bytes {
    finish(WireKind::Losses(count))
}

/// Encodes [`Packet::Stamp`].
#[must_use]
pub fn encode_stamp(stamp: Stamp) -> Bytes {
    finish(WireKind::Stamp(WireStamp {
        after: Some(stamp.after.into()),
        unix_ms: stamp.unix_ms,
    }))
}

fn encode_state(state: &SourceState) -> WireState {
    WireState {
        commit: state.commit.0,
        age_us: state.age.map(|age| age.0),
        silent_us: state.silent.map(|silent| silent.0),
        lag_bytes: state.lag_bytes,
        view: state.view.as_ref().map(Into::into),
    }
}

fn finish(kind: WireKind) -> Bytes {
    WirePacket { kind: Some(kind) }.encode_to_vec().into()
}

/// Decodes a message.
pub fn decode(bytes: Bytes) -> Result<Packet, WireError> {
    let Some(kind) = WirePacket::decode(bytes.clone())?.kind else {
        return Ok(match peer::decode(bytes)? {
            peer::Packet::Core(Message::Append {
                previous, entries, ..
            }) => Packet::Reply(Reply::Entries { previous, entries }),
            other => Packet::Peer(other),
        });
    };
    let request = |request| Ok(Packet::Request(request, None));
    Ok(Packet::Reply(match kind {
        WireKind::Subscribe(subscribe) => return decode_subscribe(subscribe),
        WireKind::Base(base) => {
            let cluster_id = ClusterId(printable(&base.cluster_id));
            let name = printable(&base.name);
            let request = Request::Base { cluster_id, name };
            return Ok(Packet::Request(request, Some(decode_build(&base))));
        }
        WireKind::BaseInfo(info) => return decode_base_info(info),
        WireKind::Ping(ping) => {
            let sent_at = Micros(ping.sent_at_us);
            let commit = Index(ping.commit);
            return request(Request::Ping { sent_at, commit });
        }
        WireKind::Announce(announce) => {
            let cluster_id = ClusterId(printable(&announce.cluster_id));
            let epoch = Epoch(announce.epoch);
            return request(Request::Announce { cluster_id, epoch });
        }
        WireKind::CursorWanted(()) => return Ok(Packet::CursorWanted),
        WireKind::Losses(count) => return Ok(Packet::Losses(count)),
        WireKind::Stamp(WireStamp { after, unix_ms }) => {
            let after = after
                .ok_or_else(|| invalid("the stamp's position is missing"))?
                .into();
            return Ok(Packet::Stamp(Stamp { after, unix_ms }));
        }
        WireKind::Accepted(accepted) => Reply::Accepted {
            start: accepted.start.map(Into::into),
            state: decode_state(accepted.state)?,
        },
        WireKind::Heartbeat(heartbeat) => Reply::Heartbeat {
            echo: Micros(heartbeat.echo_us),
            state: decode_state(heartbeat.state)?,
        },
        WireKind::Released(()) => Reply::Released,
        WireKind::Refused(refusal) => {
            let mut numbered = (1..).zip(FAILURE_KINDS);
            let kind = numbered.find_map(|(number, kind)| (number == refusal.kind).then_some(kind));
            // A newer source's reason still shows in the text.
            let kind = kind.unwrap_or(FailureKind::Unreachable);
            Reply::Refused(Failure::new(kind, printable(&refusal.detail)))
        }
        WireKind::Announced(()) => Reply::Announced,
    }))
}

/// Another site's text, made fit for logs and reports.
fn printable(text: &str) -> String {
    let visible = text.chars().filter(|c| !c.is_control());
    visible.take(FEED_TEXT_CHARS_MAX).collect()
}

fn invalid(what: impl Into<String>) -> WireError {
    WireError::Content(what.into())
}

fn decode_subscribe(wire: WireSubscribe) -> Result<Packet, WireError> {
    let build = decode_build(&wire);
    let (Some(base), Some(last)) = (wire.base, wire.last) else {
        return Err(invalid("subscribe.base or subscribe.last is missing"));
    };
    let epochs = wire.epochs.iter();
    let log = LogOutline {
        base: base.into(),
        epochs: epochs
            .map(|at| (Epoch(at.epoch), Index(at.index)))
            .collect(),
        last: last.into(),
    };
    if !log.epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1) || log.last < log.base {
        return Err(invalid("subscribe: the log outline is not ascending"));
    }
    let subscribe = Subscribe {
        cluster_id: ClusterId(printable(&wire.cluster_id)),
        name: printable(&wire.name),
        log,
        commit: Index(wire.commit),
        probe: wire.probe,
    };
    Ok(Packet::Request(Request::Subscribe(subscribe), Some(build)))
}

fn decode_base_info(wire: WireBaseInfo) -> Result<Packet, WireError> {
    let position = wire.position.map(Into::into);
    let info = BaseInfo {
        position: position.ok_or_else(|| invalid("the base's position is missing"))?,
        history: Epoch(wire.history),
        mark: wire.mark,
        unix_ms: wire.unix_ms,
    };
    let stamp = wire.stamp_after.map(|after| Stamp {
        after: after.into(),
        unix_ms: wire.stamp_unix_ms,
    });
    Ok(Packet::BaseInfo(info, stamp))
}

fn decode_build(wire: &WireSubscribe) -> Build {
    Build {
        interface: printable(&wire.interface),
        capabilities: Capabilities {
            level_max: wire.level_max,
        },
        reads_stamps: wire.reads_stamps,
    }
}

fn decode_state(state: Option<WireState>) -> Result<SourceState, WireError> {
    let state = state.ok_or_else(|| invalid("the source's state is missing"))?;
    let view = state.view.map(View::try_from).transpose();
    Ok(SourceState {
        commit: Index(state.commit),
        age: state.age_us.map(Micros),
        silent: state.silent_us.map(Micros),
        lag_bytes: state.lag_bytes,
        view: view.map_err(|error| invalid(error.to_string()))?,
    })
}

#[cfg(test)]
mod tests;
