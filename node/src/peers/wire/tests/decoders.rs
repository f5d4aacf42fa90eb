//! Property tests of the network and disk decoders. Arbitrary or mutated input is rejected or
//! decoded, but never causes a panic or an output larger than the input.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;
use standby_control::v1;
use standby_core::{
    ClusterId, Entry, Epoch, Hello, Index, LogOutline, Message, Micros, NodeId, Position, View,
};
use standby_store::log::{FrameContext, decode_frame, encode_frame};

use crate::peers::wire::{self, Packet};

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

fn view() -> View {
    View::first(ClusterId("cluster".into()), NodeId::new("a", "00ff"))
        .with_synchronous(BTreeSet::from([NodeId::new("b", "11ff")]))
}

/// Encoded sample messages.
fn samples() -> Vec<Bytes> {
    let log = LogOutline {
        base: at(1, 4),
        epochs: vec![(Epoch(2), Index(5)), (Epoch(3), Index(8))],
        last: at(3, 9),
    };
    let hello = Message::Hello(Hello {
        cluster_id: ClusterId("cluster".into()),
        node: NodeId::new("b", "11ff"),
        view: Some(view()),
        log,
        commit: Index(7),
        damaged: true,
        attempt: 3,
    });
    let append = Message::Append {
        epoch: Epoch(3),
        previous: at(2, 8),
        entries: vec![
            Entry::open(at(3, 9)),
            Entry::data(at(3, 10), Bytes::from_static(b"a value of some length")),
        ],
        commit: Index(8),
    };
    let heartbeat = Message::Heartbeat {
        epoch: Epoch(3),
        sequence: 4,
        commit: Index(9),
        stuck: Micros(17),
        age: Micros(23),
    };
    vec![
        wire::encode(&hello),
        wire::encode(&append),
        wire::encode(&heartbeat),
        wire::encode(&Message::ViewIs(view())),
        wire::encode_chunk(true, Bytes::from_static(b"a chunk")),
        wire::encode_snapshot_end(at(3, 9)),
    ]
}

/// A sample message with some bytes changed, and possibly truncated or partly repeated.
fn mutated() -> impl Strategy<Value = Bytes> {
    let changes = vec((any::<prop::sample::Index>(), any::<u8>()), 0..8);
    let split = any::<prop::sample::Index>();
    (0..samples().len(), changes, split, 0..4_u8).prop_map(|(which, changes, split, how)| {
        let mut bytes = samples()[which].to_vec();
        for (place, value) in changes {
            let place = place.index(bytes.len());
            bytes[place] = value;
        }
        let place = split.index(bytes.len());
        match how {
            0 => bytes.truncate(place),
            1 => bytes.extend_from_within(place..),
            _ => {}
        }
        bytes.into()
    })
}

/// Decodes `bytes` and checks that the result is no larger than the input.
fn decode(bytes: Bytes) {
    let given = bytes.len();
    match wire::decode(bytes) {
        Ok(Packet::Core(Message::Append { entries, .. })) => {
            let payloads: usize = entries.iter().map(|entry| entry.payload.len()).sum();
            assert!(payloads <= given && entries.len() <= given);
        }
        Ok(Packet::Core(Message::Hello(hello))) => assert!(hello.log.epochs.len() <= given),
        Ok(Packet::SnapshotChunk { chunk, .. }) => assert!(chunk.len() <= given),
        Ok(_) | Err(_) => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_peer_bytes_never_panic(bytes in vec(any::<u8>(), 0..512)) {
        decode(bytes.into());
    }

    #[test]
    fn mutated_peer_messages_never_panic(bytes in mutated()) {
        decode(bytes);
    }

    #[test]
    fn extreme_indexes_never_panic(
        previous in prop::sample::select(vec![0, 1, u64::MAX - 1, u64::MAX]),
        index in prop::sample::select(vec![0, 1, 2, u64::MAX]),
    ) {
        let mut frames = BytesMut::new();
        encode_frame(FrameContext::WIRE, 0, &Entry::open(at(1, index)), &mut frames);
        decode(wire::encode_append(Epoch(1), at(1, previous), Index(0), frames.freeze()));
    }

    #[test]
    fn arbitrary_bytes_are_a_frame_or_an_error(
        bytes in vec(any::<u8>(), 0..256),
        segment in 0..3_u64,
    ) {
        let given = bytes.len();
        let seal = FrameContext::of_segment(segment, 7);
        if let Ok(frame) = decode_frame(seal, &bytes.into()) {
            prop_assert!(frame.bytes <= given);
        }
    }

    #[test]
    fn bit_flip_in_a_frame_is_rejected_or_harmless(
        payload in vec(any::<u8>(), 0..200),
        place in any::<prop::sample::Index>(),
        bit in 0..8_u8,
    ) {
        let entry = Entry::data(at(3, 9), payload.into());
        let mut bytes = Vec::new();
        encode_frame(FrameContext::of_segment(1, 7), 0, &entry, &mut bytes);
        let place = place.index(bytes.len());
        bytes[place] ^= 1 << bit;
        if let Ok(frame) = decode_frame(FrameContext::of_segment(1, 7), &bytes.into()) {
            prop_assert_eq!(frame.entry, entry, "only the padding is unchecked");
        }
    }

    #[test]
    fn arbitrary_bytes_are_a_view_or_an_error(bytes in vec(any::<u8>(), 0..256)) {
        if let Ok(wire) = v1::View::decode(bytes.as_slice())
            && let Ok(view) = View::try_from(wire)
        {
            // An accepted view survives a round trip.
            prop_assert_eq!(View::try_from(v1::View::from(&view)), Ok(view));
        }
    }

    #[test]
    fn view_converts_losslessly_exactly_when_required_fields_are_set(
        cluster_id in ".{0,8}",
        epoch in prop_oneof![0..3_u64, any::<u64>()],
        names in vec((".{0,3}", ".{0,3}"), 0..5),
        alone in any::<bool>(),
    ) {
        let nodes: Vec<_> = names
            .into_iter()
            .map(|(name, volume)| v1::NodeId { name, volume })
            .collect();
        let wire = v1::View {
            cluster_id,
            epoch,
            primary: nodes.first().cloned(),
            run: String::new(),
            synchronous: nodes.clone(),
            alone,
            complete: nodes,
            loss: (epoch % 2 == 1).then_some(v1::Loss {
                epoch: epoch / 2,
                total: epoch,
            }),
        };
        let is_named = |node: &v1::NodeId| !node.name.is_empty() && !node.volume.is_empty();
        let has_required_fields = !wire.cluster_id.is_empty()
            && wire.epoch != 0
            && wire.primary.is_some()
            && wire.complete.iter().all(is_named)
            && wire.loss.is_none_or(|loss| loss.epoch != 0);
        let converted = View::try_from(wire.clone());
        prop_assert_eq!(converted.is_ok(), has_required_fields, "{:?}", converted);
        if let Ok(view) = converted {
            // Conversion does not validate: this view lists its primary as synchronous.
            prop_assert!(view.check().is_err());
            // The node lists are sets, so they come back sorted and deduplicated.
            let mut expected = wire;
            expected.complete.sort_by_key(|node| (node.name.clone(), node.volume.clone()));
            expected.complete.dedup();
            expected.synchronous.clone_from(&expected.complete);
            prop_assert_eq!(v1::View::from(&view), expected);
        }
    }
}
