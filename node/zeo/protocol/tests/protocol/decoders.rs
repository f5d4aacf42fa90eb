//! The fuzz targets' checks on random opcodes and on mutated samples.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use standby_zeo_protocol::{Decoder, Encoding, Value};

use crate::{ENCODINGS, cases, checks, datafs, dump, extensions, merges, records, unpickle};

/// Complete operations, so that sequences get past the tokenizer.
const OPERATIONS: &[&[u8]] = &[
    b"(",
    b"N",
    b"]",
    b"}",
    b")",
    b"0",
    b"1",
    b"2",
    b"a",
    b"e",
    b"s",
    b"u",
    b"t",
    b"l",
    b"d",
    b"b",
    b"R",
    b"o",
    b"Q",
    b".",
    b"\x81",
    b"\x85",
    b"\x86",
    b"\x87",
    b"\x8f",
    b"\x90",
    b"\x91",
    b"\x92",
    b"\x93",
    b"\x94",
    b"q\0",
    b"q\x01",
    b"h\0",
    b"h\x01",
    b"ca\nb\n",
    b"ia\nb\n",
    b"\x8c\x0812345678",
    b"V\\ud800\n",
    b"]q\0",
    b"}q\x01",
    b"N",
    b"N",
    b"(",
];

fn operations() -> impl Strategy<Value = Vec<u8>> {
    vec(select(OPERATIONS), 0..12).prop_map(|ops| [b"NN", &ops.concat()[..], b".N."].concat())
}

fn mutated(samples: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changes = vec((any::<Index>(), any::<u8>(), 0..8_u8), 0..4);
    (select(samples), changes).prop_map(|(mut bytes, changes)| {
        for (place, byte, how) in changes {
            let place = place.index(bytes.len());
            match how {
                0 => bytes.truncate(place + 1),
                1 => bytes.insert(place, byte),
                _ => bytes[place] = byte,
            }
        }
        bytes
    })
}

fn documents() -> impl Strategy<Value = Vec<u8>> {
    let mut samples = vec![
        extensions::WITH_DATE.to_vec(),
        extensions::WITH_PREFIX.to_vec(),
    ];
    let extension = unpickle(extensions::WITH_DATE).expect("it is valid");
    let message = (
        1,
        true,
        "tpc_begin",
        (1_i64 << 40, 0.5, vec![-1, 300], extension),
    );
    samples.extend(ENCODINGS.map(|encoding| dump(encoding, &message).to_vec()));
    prop_oneof![mutated(samples), operations(), vec(any::<u8>(), 0..40)]
}

fn leaves() -> impl Strategy<Value = Vec<u8>> {
    let old = &b"K\x01]q\x01(C\x0812345678h\0\x86Qcdatetime\ndate\nC\x04abcd\x85ReK\x05h\x01"[..];
    let items = [
        old,
        &[old, b"K\x06N"].concat(),
        &[old, b"K\x07G12345678"].concat(),
    ];
    let samples = [items.map(merges::bucket), items.map(<[u8]>::to_vec)];
    let samples = samples.map(|parts| parts.join(checks::SEPARATOR)).to_vec();
    let value = vec(select(OPERATIONS), 0..8).prop_map(|ops| [b"K\x01N", &*ops.concat()].concat());
    prop_oneof![mutated(samples), value]
}

fn values() -> impl Strategy<Value = Value> {
    let leaves = prop_oneof![
        Just(Value::None),
        any::<bool>().prop_map(Value::from),
        (any::<i64>(), 0..64).prop_map(|(value, shift)| Value::from(value >> shift)),
        any::<u64>().prop_map(Value::from),
        (-1e300..1e300).prop_map(Value::Float),
        vec(any::<u8>(), 0..300).prop_map(|bytes| Bytes::from(bytes).into()),
        vec(any::<char>(), 0..20).prop_map(|text| String::from_iter(text).into()),
    ];
    leaves.prop_recursive(4, 40, 6, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(Value::Tuple),
            vec(inner.clone(), 0..6).prop_map(Value::List),
            vec(inner, 0..4)
                .prop_map(|values| Value::dict(["a", "b", "c"].into_iter().zip(values))),
        ]
    })
}

proptest! {
    #![proptest_config(cases(1_500))]

    #[test]
    fn messages(bytes in documents()) {
        checks::message(&bytes);
    }

    #[test]
    fn stored_extensions(bytes in documents()) {
        checks::stored_extension(&bytes);
    }

    #[test]
    fn object_records(bytes in prop_oneof![operations(), mutated(vec![
        records::LEGACY.to_vec(),
        records::BLOB.to_vec(),
        records::length(300),
        records::compress(records::LEGACY),
    ])]) {
        checks::object_record(&bytes);
    }

    #[test]
    fn leaf_merges(bytes in leaves()) {
        checks::leaf_merge(&bytes);
    }

    #[test]
    fn data_fs_files(bytes in mutated(vec![datafs::sample()])) {
        checks::data_fs(&bytes);
    }
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn values_round_trip(value in values()) {
        prop_assert_eq!(&unpickle(&dump(Encoding::Pickle, &value))?, &value);
        let packed = Decoder::new(Encoding::Msgpack).value(&dump(Encoding::Msgpack, &value))?;
        prop_assert!(packed.equals(&value));
    }
}
