use proptest::prelude::*;
use standby_core::{Entry, NodeId};

use super::*;

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

fn build() -> Build {
    Build {
        interface: "etcd".into(),
        capabilities: Capabilities::own(),
        reads_stamps: true,
    }
}

fn requests() -> Vec<Request> {
    let cluster_id = ClusterId("c".into());
    vec![
        Request::Subscribe(Subscribe {
            cluster_id: cluster_id.clone(),
            name: "db-far-1".into(),
            log: LogOutline {
                base: at(1, 4),
                epochs: vec![(Epoch(2), Index(5))],
                last: at(2, 9),
            },
            commit: Index(8),
            probe: true,
        }),
        Request::Ping {
            sent_at: Micros(3),
            commit: Index(4),
        },
        Request::Announce {
            cluster_id,
            epoch: Epoch(1 << 40),
        },
    ]
}

fn replies() -> Vec<Reply> {
    let state = SourceState {
        commit: Index(9),
        age: Some(Micros(0)),
        silent: None,
        lag_bytes: 5,
        view: Some(View::first(ClusterId("c".into()), NodeId::new("a", "1"))),
    };
    let accepted = [None, Some(Position::START)].map(|start| Reply::Accepted {
        start,
        state: state.clone(),
    });
    let entries = Reply::Entries {
        previous: at(1, 1),
        entries: vec![Entry::data(at(2, 2), Bytes::from_static(b"x"))],
    };
    let echo = Micros(7);
    let others = [
        entries,
        Reply::Heartbeat { echo, state },
        Reply::Released,
        Reply::Announced,
    ];
    let refusals = FAILURE_KINDS.map(|kind| Reply::Refused(Failure::new(kind, "why")));
    [&accepted[..], &others, &refusals].concat()
}

#[test]
fn every_message_round_trips() {
    for request in requests() {
        let expected = matches!(request, Request::Subscribe(_)).then(build);
        match decode(encode_request(&request, &build())).unwrap() {
            Packet::Request(decoded, build) => assert_eq!((decoded, build), (request, expected)),
            other => panic!("{other:?}"),
        }
    }
    for reply in replies() {
        match decode(encode_reply(reply.clone())).unwrap() {
            Packet::Reply(decoded) => assert_eq!(decoded, reply),
            other => panic!("{other:?}"),
        }
    }
    let wanted = decode(encode_cursor_wanted()).unwrap();
    assert!(matches!(wanted, Packet::CursorWanted));
    let level = decode(peer::encode_level(2)).unwrap();
    assert!(matches!(level, Packet::Peer(peer::Packet::Level(2))));
}

#[test]
fn another_site_s_text_is_bounded_and_has_no_control_characters() {
    let refusal = Failure::unreachable("a\n\u{1b}".repeat(10_000));
    let Ok(Packet::Reply(Reply::Refused(failure))) = decode(encode_reply(Reply::Refused(refusal)))
    else {
        panic!("not a refusal");
    };
    assert_eq!(failure.detail, "a".repeat(FEED_TEXT_CHARS_MAX));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn mutated_messages_never_panic(which: prop::sample::Index, place: prop::sample::Index, byte: u8) {
        let requests = requests().into_iter().map(|request| encode_request(&request, &build()));
        let samples: Vec<_> = requests.chain(replies().into_iter().map(encode_reply)).collect();
        let mut bytes = which.get(&samples).to_vec();
        *place.get_mut(&mut bytes) = byte;
        let given = bytes.len();
        if let Ok(Packet::Request(Request::Subscribe(subscribe), _)) = decode(bytes.into()) {
            prop_assert!(subscribe.log.epochs.len() <= given);
        }
    }
}
