//! Tests of the wire protocol and the data formats, by example, by property and against Python.

#[path = "../../../../fuzz/zeo_checks.rs"]
mod checks;
mod datafs;
mod decoders;
mod extensions;
mod merges;
mod messages;
mod python;
mod records;

use bytes::{Bytes, BytesMut};
use proptest::test_runner::Config;
use standby_zeo_protocol::{DecodeError, Decoder, Encode, Encoding, Value};

const ENCODINGS: [Encoding; 2] = [Encoding::Pickle, Encoding::Msgpack];

/// `PROPTEST_CASES` overrides the number of cases.
fn cases(cases: u32) -> Config {
    let config = Config {
        cases,
        failure_persistence: None,
        ..Config::default()
    };
    proptest::test_runner::contextualize_config(config)
}

fn dump(encoding: Encoding, value: impl Encode) -> Bytes {
    let mut out = BytesMut::new();
    encoding.dump(&mut out, value);
    out.freeze()
}

fn unpickle(pickle: &[u8]) -> Result<Value, DecodeError> {
    Decoder::new(Encoding::Pickle).value(&Bytes::copy_from_slice(pickle))
}
