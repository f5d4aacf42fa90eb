//! Property tests against ZODB, ZEO and Python's own `pickle`, which `oracle.py` runs.

use std::cell::RefCell;
use std::io::{Read, Write};
use std::process::{Child, Stdio};

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use standby_venv::Venv;
use standby_zeo_protocol::{Decoder, Encode, Encoding, Message, Tid, Value, record};

use crate::records::references;
use crate::{ENCODINGS, cases, dump, unpickle};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/protocol");

pub struct Oracle(RefCell<Child>);

impl Oracle {
    fn start() -> Self {
        Self::running(&Venv::zeo().expect("ZEO is installed"), "oracle.py")
    }

    pub fn running(venv: &Venv, script: &str) -> Self {
        let child = (venv.python())
            .arg(format!("{SCRIPTS}/{script}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        Self(child.expect("Python starts").into())
    }

    /// Calls a function of the script, which returns a tuple.
    pub fn call<const N: usize>(&self, function: &str, args: impl Encode) -> [Value; N] {
        let mut request = BytesMut::new();
        Encoding::Pickle.request(&mut request, 1, function, args);
        let mut child = self.0.borrow_mut();
        child
            .stdin
            .as_mut()
            .expect("it is piped")
            .write_all(&request)
            .expect("Python is running");
        let output = child.stdout.as_mut().expect("it is piped");
        let mut len = [0; 4];
        output.read_exact(&mut len).expect("Python answers");
        let mut reply = vec![0; u32::from_be_bytes(len) as usize];
        output.read_exact(&mut reply).expect("Python answers");
        match Decoder::for_client(Encoding::Pickle).decode(&reply.into()) {
            Ok(Message::Reply {
                result: Ok(Value::Tuple(items)),
                ..
            }) => items.try_into().expect("the tuple has the expected size"),
            other => panic!("{other:?}"),
        }
    }
}

impl Drop for Oracle {
    /// Waiting closes the script's input, which ends it.
    fn drop(&mut self) {
        let _ = self.0.get_mut().wait();
    }
}

pub fn bytes(value: &Value) -> &Bytes {
    value.as_bytes().expect("it is bytes")
}

#[test]
fn the_scanner_finds_what_referencesf_finds() {
    let oracle = Oracle::start();
    let total = RefCell::new(0);
    proptest!(cases(1_000), |(seed: u32, protocol in 0..=5)| {
        let [data, expected, class] = oracle.call("record", (seed, protocol));
        let found: Vec<Value> = references(bytes(&data))?.into_iter().map(Value::from).collect();
        *total.borrow_mut() += found.len();
        prop_assert_eq!(Value::List(found), expected);
        prop_assert_eq!(Value::from(record::class_name(bytes(&data))), class);
    });
    assert!(
        total.into_inner() > 1_000,
        "the records have too few references"
    );
}

#[test]
fn any_pickle_is_written_back_as_an_equal_value() {
    let oracle = Oracle::start();
    proptest!(cases(600), |(seed: u32, protocol in 0..=5)| {
        let [original] = oracle.call("pickled", (seed, protocol));
        let copy = dump(Encoding::Pickle, unpickle(bytes(&original))?);
        let [expected, found] = oracle.call("describe", (original, copy));
        prop_assert_eq!(found, expected);
    });
}

#[test]
fn zeo_reads_back_the_messages_that_it_wrote() {
    let oracle = Oracle::start();
    proptest!(cases(200), |(seed: u32)| {
        for encoding in ENCODINGS {
            let [request] = oracle.call("request", (seed, encoding.handshake()));
            let Message::Call(call) = Decoder::new(encoding).decode(bytes(&request))? else {
                panic!("{request} is not a call");
            };
            let mut reply = BytesMut::new();
            encoding.reply(&mut reply, &call.id, Value::Tuple(call.args));
            let [echoed] = oracle.call("is_echo", (encoding.handshake(), request, &reply[4..]));
            prop_assert!(echoed.is_true());
        }
    });
}

#[test]
fn times_match_persistent_timestamps() {
    let oracle = Oracle::start();
    proptest!(cases(500), |(seconds in prop_oneof![0.0..5e9, (0..u32::MAX).prop_map(f64::from)])| {
        let [raw, time] = oracle.call("timestamp", (seconds,));
        let tid = Tid::from_unix(seconds);
        prop_assert_eq!(Some(tid), raw.as_tid());
        prop_assert!((tid.to_unix() - time.as_float().unwrap()).abs() < 2e-6);
    });
}
