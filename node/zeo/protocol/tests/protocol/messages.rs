//! Framing, messages and the decoders' limits.

use bytes::{Bytes, BytesMut};
use standby_zeo_protocol::limits::{DEPTH_MAX, ELEMENTS_MAX, MESSAGE_BYTES_MAX};
use standby_zeo_protocol::{
    Call, DecodeError, Decoder, Dict, Encoding, Exception, Message, Oid, Tid, Value, frame,
};

use crate::{ENCODINGS, dump, unpickle};

fn next(encoding: Encoding, buffer: &mut BytesMut) -> Message {
    let frame = frame::split(buffer, MESSAGE_BYTES_MAX)
        .expect("in range")
        .expect("complete");
    Decoder::new(encoding).decode(&frame).expect("valid")
}

#[test]
fn every_kind_of_message_round_trips() {
    for encoding in ENCODINGS {
        let mut out = BytesMut::new();
        let ids = vec![Value::from(Oid(1)), Tid::MAX.into()];
        let id = Value::Tuple(ids.clone());
        let exception = Exception::new("builtins.KeyError", Value::Tuple(vec![u64::MAX.into()]));
        encoding.request(&mut out, &id, "loadBefore", (Oid(1), Tid::MAX));
        encoding.one_way(&mut out, "storeBlobStart", ());
        encoding.reply(
            &mut out,
            &id,
            Dict(&[("size", &-70_000), ("end", &None::<Tid>)]),
        );
        encoding.error(&mut out, &id, &exception);
        encoding.reply(&mut out, &Value::Int(-1), Value::None);

        let call = |id, one_way, method: &'static str, args| {
            Message::Call(Call {
                id,
                one_way,
                method: method.into(),
                args,
            })
        };
        let result = Ok(Value::dict([
            ("size", (-70_000).into()),
            ("end", Value::None),
        ]));
        for expected in [
            call(id.clone(), false, "loadBefore", ids),
            call(0.into(), true, "storeBlobStart", vec![]),
            Message::Reply {
                id: id.clone(),
                result,
            },
            Message::Reply {
                id,
                result: Err(exception),
            },
            Message::Heartbeat,
        ] {
            assert_eq!(next(encoding, &mut out), expected);
        }
        assert!(out.is_empty());
    }
}

#[test]
fn arguments_can_be_a_memo_reference_to_the_message_id() {
    let pickle = b"\x80\x03(C\x08\0\0\0\0\0\0\0\x01q\0C\x08\0\0\0\0\0\0\0\x02q\x01\x86q\x02\
                   \x89X\n\0\0\0loadBeforeq\x03h\x02tq\x04.";
    let message = Decoder::new(Encoding::Pickle).decode(&Bytes::from_static(pickle));
    let Ok(Message::Call(call)) = message else {
        panic!("{message:?}")
    };
    assert_eq!(call.args, [Oid(1).into(), Tid(2).into()]);
    assert_eq!(call.id, Value::Tuple(call.args));
}

#[test]
fn decoded_bytes_share_the_message() {
    for encoding in ENCODINGS {
        let document = dump(encoding, &[7_u8; 1000][..]);
        let value = Decoder::new(encoding).value(&document).unwrap();
        assert!(
            document
                .as_ptr_range()
                .contains(&value.as_bytes().unwrap().as_ptr())
        );
    }
}

#[test]
fn a_frame_is_returned_only_when_complete() {
    let mut wire = BytesMut::new();
    frame::write(&mut wire, b"Z5");
    let mut buffer = BytesMut::new();
    for &byte in &wire[..] {
        assert_eq!(frame::split(&mut buffer, 2), Ok(None));
        buffer.extend([byte]);
    }
    assert_eq!(
        frame::split(&mut buffer.clone(), 1),
        Err(DecodeError::TooLarge { size: 2, limit: 1 })
    );
    let greeting = frame::split(&mut buffer, 2).unwrap().unwrap();
    assert_eq!(Encoding::from_handshake(&greeting), Some(Encoding::Pickle));
    assert_eq!(Encoding::from_handshake(b"Z4"), None);
}

#[test]
fn an_announced_length_alone_allocates_little() {
    let mut buffer = BytesMut::from(&[0x3f, 0xff, 0xff, 0xff][..]);
    assert_eq!(frame::split(&mut buffer, MESSAGE_BYTES_MAX), Ok(None));
    assert!(buffer.capacity() < 1 << 20);
    let array = Bytes::from_static(b"\xdd\0\x01\0\0");
    assert_eq!(
        Decoder::new(Encoding::Msgpack).value(&array),
        Err(DecodeError::Truncated)
    );
}

#[test]
fn nesting_is_limited() {
    let too_deep = Err(DecodeError::TooDeep(DEPTH_MAX));
    let tuples = |depth| unpickle(&[b"N", &b"\x85".repeat(depth)[..], b"."].concat());
    assert!(tuples(DEPTH_MAX).is_ok());
    assert_eq!(tuples(DEPTH_MAX + 1), too_deep);
    let appended = [b"]".repeat(100_000), b"a".repeat(99_999), b".".to_vec()].concat();
    assert_eq!(unpickle(&appended), too_deep);
    let calls = [b"ca\nb\n", &b")R".repeat(100_000)[..], b"."].concat();
    assert_eq!(unpickle(&calls), too_deep);
    let arrays = Bytes::from(b"\x91".repeat(100_000));
    assert_eq!(Decoder::new(Encoding::Msgpack).value(&arrays), too_deep);
}

#[test]
fn only_clients_accept_very_long_lists() {
    for encoding in ENCODINGS {
        let document = dump(encoding, vec![false; ELEMENTS_MAX + 1]);
        let refused = Decoder::new(encoding).value(&document);
        assert_eq!(refused, Err(DecodeError::TooManyElements(ELEMENTS_MAX)));
        assert!(Decoder::for_client(encoding).value(&document).is_ok());
    }
}

#[test]
fn copies_cannot_expand_a_small_pickle() {
    for doubling in [&b"q\0h\0\x86"[..], b"2\x86"] {
        let pickle = [b"N", &doubling.repeat(60)[..], b"."].concat();
        assert_eq!(unpickle(&pickle), Err(DecodeError::TooManyCopies));
    }
    let string = [b"(B\0\0\x01\0", &vec![0; 1 << 16][..], b"q\0"].concat();
    let repeated = [string, b"h\0".repeat(1000), b"t.".to_vec()].concat();
    assert_eq!(unpickle(&repeated), Err(DecodeError::TooManyCopies));
}

#[test]
fn a_shared_list_is_copied_with_its_items_and_a_recursive_one_is_refused() {
    assert_eq!(
        unpickle(b"]q\0K\x01ah\0\x86.").unwrap().to_string(),
        "([1], [1])"
    );
    assert_eq!(
        unpickle(b"]q\0K\x01a\x85h\0\x86.").unwrap().to_string(),
        "(([1],), [1])"
    );
    assert_eq!(unpickle(b"]q\0h\0a."), Err(DecodeError::Recursive));
}

#[test]
fn a_malformed_message_names_the_cause_and_leaves_the_decoder_usable() {
    let mut decoder = Decoder::new(Encoding::Pickle);
    for (message, cause) in [
        (
            Bytes::from_static(b"salty"),
            "more values than the stack holds",
        ),
        (
            Bytes::from_static(b"\x80\x03((N\xff"),
            "unknown pickle opcode 0xff at byte 5",
        ),
        (Bytes::from_static(b"\x80\x06N."), "newer than 5"),
        (Bytes::from_static(b"(NNC\x09ab"), "ends inside a value"),
        (dump(Encoding::Pickle, (1, 0, "ping")), "four items"),
        (dump(Encoding::Pickle, (1, 0, 2, ())), "method name"),
        (dump(Encoding::Pickle, (1, 0, "ping", 3)), "arguments"),
    ] {
        let error = decoder.decode(&message).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert!(
            decoder
                .decode(&dump(Encoding::Pickle, (1, 0, "ping", ())))
                .is_ok()
        );
    }
}

#[test]
fn only_python_2_is_answered_with_its_own_strings() {
    let python2 = Encoding::Pickle.for_sender(b"\x80\x03(K\x01\x89U\x08registerU\x011\x89\x86t.");
    let mut reply = BytesMut::new();
    python2.dump(&mut reply, (&b"\xff"[..], "a", "é"));
    assert_eq!(
        reply,
        b"\x80\x03U\x01\xffU\x01aX\x02\0\0\0\xc3\xa9\x87."[..]
    );
    for encoding in ENCODINGS {
        let mut call = BytesMut::new();
        encoding.dump(&mut call, (1, false, "register", ("U", false)));
        assert_eq!(encoding.for_sender(&call), encoding);
    }
}

#[test]
fn the_start_of_a_call_shows_its_object_and_record() {
    let record = [&b"capp\nPage\n."[..], &vec![7; 100_000]].concat();
    for encoding in ENCODINGS {
        let decoder = Decoder::new(encoding);
        // The second name has the length of an object ID.
        for method in ["storea", "restorea", "storeBlobEnd"] {
            let mut out = BytesMut::new();
            encoding.one_way(&mut out, method, (Oid(42), Tid(1), &record[..], 5_u32));
            let (oid, start) = decoder.peek_record(&out[4..200]).expect("a record");
            assert_eq!(oid, Oid(42));
            assert!(start.len() > 100 && record.starts_with(start));
            for end in 4..20 {
                assert_eq!(decoder.peek_record(&out[4..end]), None);
            }
        }
        let mut out = BytesMut::new();
        encoding.one_way(&mut out, "storeBlobChunk", (&record[..],));
        assert_eq!(decoder.peek_record(&out[4..200]), None);
    }
}
