//! Round trips of peer messages, and rejection of invalid input.

mod decoders;

use super::*;
use standby_core::forward::{Command, Refusal, Ticket};
use standby_store::limits::FRAME_PAYLOAD_MAX_BYTES;
use std::collections::BTreeSet;

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

fn round_trip(message: &Message) {
    match decode(encode(message)) {
        Ok(Packet::Core(back)) => assert_eq!(back, *message),
        other => panic!("{message:?} decoded as {other:?}"),
    }
}

#[test]
fn every_message_round_trips() {
    let view = View::first(ClusterId("c".into()), NodeId::new("a", "1"))
        .with_synchronous(BTreeSet::from([NodeId::new("b", "2")]));
    let log = LogOutline {
        base: at(1, 4),
        epochs: vec![(Epoch(2), Index(5))],
        last: at(2, 9),
    };
    round_trip(&Message::Hello(Hello {
        cluster_id: ClusterId("c".into()),
        node: NodeId::new("b", "2"),
        view: Some(view.clone()),
        log,
        commit: Index(7),
        damaged: true,
        attempt: 3,
    }));
    for (asked, awaited) in [(false, false), (false, true), (true, false)] {
        round_trip(&Message::Welcome {
            epoch: Epoch(3),
            start: at(2, 8),
            attempt: 3,
            leases: Leases { asked, awaited },
        });
    }
    round_trip(&Message::SnapshotFollows {
        epoch: Epoch(3),
        attempt: 1,
    });
    round_trip(&Message::ViewIs(view));
    round_trip(&Message::Reject(RejectReason::ForeignCluster));
    round_trip(&Message::Reject(RejectReason::RolledBack));
    let entries = vec![
        Entry::open(at(3, 9)),
        Entry::data(at(3, 10), Bytes::from("value")),
    ];
    let epoch = Epoch(3);
    let commit = Index(8);
    round_trip(&Message::Append {
        epoch,
        previous: at(2, 8),
        entries,
        commit,
    });
    round_trip(&Message::Append {
        epoch,
        previous: at(2, 8),
        entries: vec![],
        commit,
    });
    round_trip(&Message::Ack {
        epoch,
        durable: Index(9),
    });
    round_trip(&Message::Heartbeat {
        epoch,
        sequence: 4,
        commit,
        stuck: Micros(17),
        age: Micros(23),
    });
    round_trip(&Message::HeartbeatReply {
        epoch,
        sequence: 4,
        durable: Index(9),
    });
}

#[test]
fn damaged_frame_is_rejected() {
    let entries = vec![Entry::data(
        at(3, 10),
        Bytes::from("a value of some length"),
    )];
    let append = Message::Append {
        epoch: Epoch(3),
        previous: at(3, 9),
        entries,
        commit: Index(0),
    };
    let mut bytes = encode(&append).to_vec();
    let place = bytes
        .windows(5)
        .position(|w| w == b"value")
        .expect("the encoding contains the payload");
    bytes[place] ^= 1;
    assert!(decode(bytes.into()).is_err());
}

#[test]
fn entries_with_a_gap_are_rejected() {
    let entries = vec![Entry::open(at(3, 11))];
    let append = Message::Append {
        epoch: Epoch(3),
        previous: at(3, 9),
        entries,
        commit: Index(0),
    };
    assert!(decode(encode(&append)).is_err());
}

#[test]
fn empty_input_is_rejected() {
    assert!(decode(Bytes::new()).is_err());
}

fn forwarded(payload: Bytes) -> Message {
    let command = Command {
        ticket: Ticket(1),
        payload,
        frees_space: true,
    };
    Message::Forward(Forward::Commands {
        epoch: Epoch(3),
        run: 7,
        commands: vec![command],
    })
}

#[test]
fn forwarding_messages_round_trip() {
    round_trip(&forwarded(Bytes::from_static(b"x")));
    round_trip(&Message::Forward(Forward::Read { sequence: 4 }));
    let epoch = Epoch(3);
    let ticket = Ticket(1);
    let commit = Index(9);
    for read in [None, Some(4)] {
        round_trip(&Message::Forward(Forward::Commit {
            epoch,
            commit,
            read,
        }));
    }
    let full = Refusal::DiskFull {
        free_bytes: 0,
        needed_bytes: 5,
    };
    for refusal in [Refusal::Overloaded, full] {
        round_trip(&Message::Forward(Forward::Refused {
            epoch,
            ticket,
            refusal,
        }));
    }
}

#[test]
fn forwarded_command_that_no_log_entry_can_hold_is_rejected() {
    let message = forwarded(vec![0; FRAME_PAYLOAD_MAX_BYTES + 1].into());
    let error = decode(encode(&message)).expect_err("too large").to_string();
    assert!(error.contains("a forwarded command has"), "{error}");
}

/// An extension only appends fields, which a build without them skips.
#[test]
fn extensions_keep_their_encoding() {
    let epoch = Epoch(3);
    let hello = Message::Hello(Hello {
        cluster_id: ClusterId("c".into()),
        node: NodeId::new("b", "2"),
        view: None,
        log: LogOutline::EMPTY,
        commit: Index(0),
        damaged: false,
        attempt: 1,
    });
    let supports = Extension::Supports(Capabilities { level_max: 2 });
    let reply = Message::HeartbeatReply {
        epoch,
        sequence: 4,
        durable: Index(9),
    };
    let cases: [(_, _, &[u8], &[u8]); 3] = [
        (
            forwarded(Bytes::from_static(b"x")),
            Extension::Level(2),
            b"\x7a\x14\x08\x03\x11\x07\0\0\0\0\0\0\0\x1a\x07\x08\x01\x12\x01x\x18\x01",
            b"\x20\x02",
        ),
        (
            hello,
            supports,
            b"\x0a\x11\x0a\x01c\x12\x06\x0a\x01b\x12\x012\x22\x00\x32\x00\x48\x01",
            b"\x58\x02",
        ),
        (
            reply,
            Extension::Applied(Index(0)),
            b"\x4a\x06\x08\x03\x10\x04\x18\x09",
            b"\x28\x00",
        ),
    ];
    for (message, extension, plain, added) in cases {
        assert_eq!(encode(&message), plain);
        let extended = encode_extended(&message, extension.clone());
        assert_eq!(extended[2..], [&plain[2..], added].concat());
        match decode(extended) {
            Ok(Packet::Extended(back, with)) => assert_eq!((back, with), (message, extension)),
            other => panic!("{message:?} decoded as {other:?}"),
        }
    }
}

#[test]
fn the_features_in_a_hello_of_0_10_0_are_skipped() {
    let hello =
        b"\x0a\x18\x0a\x01c\x12\x06\x0a\x01b\x12\x012\x22\x00\x32\x00\x48\x01\x52\x03zeo\x58\x05";
    let supports = Extension::Supports(Capabilities { level_max: 5 });
    let decoded = decode(Bytes::from_static(hello));
    assert!(matches!(decoded, Ok(Packet::Extended(Message::Hello(_), with)) if with == supports));
}

#[test]
fn a_welcome_means_the_same_to_0_10_0() {
    let welcome = Message::Welcome {
        epoch: Epoch(3),
        start: Position::START,
        attempt: 1,
        leases: Leases::NONE,
    };
    let own = b"\x12\x0a\x08\x03\x12\x00\x18\x01\x30\x01\x38\x01";
    assert_eq!(encode(&welcome), own[..]);
    // That release also sets the reserved tag 5.
    let released = b"\x12\x0c\x08\x03\x12\x00\x18\x01\x28\x01\x30\x01\x38\x01";
    let decoded = decode(Bytes::from_static(released));
    assert!(matches!(decoded, Ok(Packet::Core(back)) if back == welcome));
}

#[test]
fn connection_messages_keep_their_encoding() {
    let cursor = Cursor {
        attempt: 1,
        bytes: "ab".into(),
    };
    let encoded = encode_cursor(cursor.clone()).expect("a small cursor");
    assert_eq!(encoded, b"\x62\x06\x08\x01\x12\x02ab"[..]);
    assert!(matches!(decode(encoded), Ok(Packet::Cursor(back)) if back == cursor));
    assert_eq!(encode_level(2), b"\x68\x02"[..]);
    assert!(matches!(decode(encode_level(2)), Ok(Packet::Level(2))));
    let refusal = encode_refusal("no".into());
    assert_eq!(refusal, b"\x72\x02no"[..]);
    assert!(matches!(decode(refusal), Ok(Packet::Refused(reason)) if reason == "no"));
}

#[test]
fn oversized_cursor_is_neither_sent_nor_accepted() {
    let attempt = 1;
    let bytes = Bytes::from(vec![0; SNAPSHOT_CURSOR_BYTES + 1]);
    let cursor = bytes.clone();
    assert!(decode(finish(WireKind::Cursor(WireCursor { attempt, cursor }))).is_err());
    assert!(encode_cursor(Cursor { attempt, bytes }).is_err());
}

#[test]
fn entry_of_an_unknown_kind_is_newer_not_damaged() {
    let frame = Bytes::from_static(
        b"\0\0\0\0\xc9\xfd\xce\x56\x01\0\0\0\0\0\0\0\
          \x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\0\0\0",
    );
    let error = decode(encode_append(Epoch(1), Position::START, Index(0), frame));
    let error = error.expect_err("kind 9 is unknown");
    assert!(matches!(error, WireError::Newer(_)), "{error}");
    assert!(error.to_string().contains("written by a newer version"));
}
