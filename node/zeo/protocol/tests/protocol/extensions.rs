//! Transaction extensions and the filter of `undoInfo`.

use bytes::Bytes;
use standby_zeo_protocol::{Decoder, Encoding, ExtensionError, Value, extension};

use crate::{dump, unpickle};

/// `{'when': datetime.date(2020, 1, 2), 7: 2**70}`.
pub const WITH_DATE: &[u8] = b"\x80\x03}q\0(X\x04\0\0\0whenq\x01cdatetime\ndate\nq\x02\
    C\x04\x07\xe4\x01\x02q\x03\x85q\x04Rq\x05K\x07\x8a\t\0\0\0\0\0\0\0\0@u.";

/// `{'user_name': Prefix('/site/a')}`.
pub const WITH_PREFIX: &[u8] = b"\x80\x03}X\t\0\0\0user_namecZopeUndo.Prefix\nPrefix\n)\x81}(\
    X\x06\0\0\0lengthK\x03X\x04\0\0\0path](X\0\0\0\0X\x04\0\0\0siteX\x01\0\0\0aeubs.";

#[test]
fn an_empty_extension_has_no_bytes_and_a_pickle_is_kept() {
    for empty in [Value::None, Value::dict([]), Bytes::new().into()] {
        assert_eq!(extension::from_value(&empty), Ok(Bytes::new()));
    }
    assert_eq!(
        extension::from_value(&Bytes::from_static(WITH_DATE).into()).unwrap(),
        WITH_DATE
    );
}

#[test]
fn a_call_to_dict_is_a_dictionary() {
    // `dict((('a', 1),))`, `dict({'a': 1})`, and `dict()` with the item set afterward.
    for call in [
        &b"X\x01\0\0\0aK\x01\x86\x85\x85R"[..],
        b"}X\x01\0\0\0aK\x01s\x85R",
        b")RX\x01\0\0\0aK\x01s",
    ] {
        let pickle = [b"\x80\x03cbuiltins\ndict\n", call, b"."].concat();
        assert_eq!(unpickle(&pickle), Ok(Value::dict([("a", 1.into())])));
    }
}

#[test]
fn what_the_stock_server_refuses_is_refused() {
    let refusal = |value| extension::from_value(&value).unwrap_err();
    assert_eq!(refusal(5.into()), ExtensionError::Type("int"));
    assert_eq!(
        refusal(unpickle(WITH_DATE).unwrap()),
        ExtensionError::Class("datetime.date".into())
    );
    let large = Value::dict([("text", "x".repeat(1 << 16).into())]);
    assert!(matches!(refusal(large), ExtensionError::TooLarge(_)));
    assert!(extension::from_value(&unpickle(WITH_PREFIX).unwrap()).is_ok());
}

#[test]
fn unknown_values_survive_in_pickle_and_become_text_in_msgpack() {
    let entry = extension::undo_entry(Vec::new(), &Bytes::from_static(WITH_DATE));
    assert_eq!(
        unpickle(&dump(Encoding::Pickle, &entry)),
        unpickle(WITH_DATE)
    );
    let packed = Decoder::new(Encoding::Msgpack)
        .value(&dump(Encoding::Msgpack, &entry))
        .unwrap();
    assert_eq!(
        packed.to_string(),
        "{'when': '<datetime.date>', '7': '1180591620717411303424'}"
    );
}

#[test]
fn python_2_strings_are_text_if_ascii() {
    for stored in [
        &b"}q\x01(U\x01aU\x02okU\x01bU\x02\xc3\xa9u."[..],
        b"(dp1\nS'a'\np2\nS\"ok\"\nsS'b'\nS'\\xc3\\251'\ns.",
    ] {
        let items = extension::items(&Bytes::from_static(stored));
        assert_eq!(
            Value::Dict(items).to_string(),
            r"{'a': 'ok', 'b': b'\xc3\xa9'}"
        );
    }
}

#[test]
fn history_prefers_its_fields_and_the_undo_log_the_extension() {
    let stored =
        extension::from_value(&Value::dict([("size", 1.into()), ("x", 2.into())])).unwrap();
    let fields = || vec![("size".into(), 9.into())];
    assert_eq!(
        extension::history_entry(fields(), &stored).to_string(),
        "{'x': 2, 'size': 9}"
    );
    assert_eq!(
        extension::undo_entry(fields(), &stored).to_string(),
        "{'size': 1, 'x': 2}"
    );
    let unreadable = Bytes::from_static(b"junk");
    assert_eq!(
        extension::undo_entry(fields(), &unreadable).to_string(),
        "{'size': 9}"
    );
}

#[test]
fn a_filter_compares_as_python_does() {
    let entry = Value::dict([("n", 1.into()), ("user_name", Bytes::from("ada").into())]);
    let matches = |key, value| extension::matches(&Value::dict([(key, value)]), &entry);
    assert!(extension::matches(&Value::None, &entry));
    assert!(
        matches("n", 1.0.into()) && matches("n", true.into()) && matches("absent", Value::None)
    );
    assert!(!matches("n", 2.into()) && !matches("user_name", "ada".into()));
}

#[test]
fn a_prefix_matches_whole_path_elements_and_ignores_the_login() {
    let spec = unpickle(WITH_PREFIX).unwrap();
    for (path, expected) in [
        ("/site/a", true),
        ("/site/a admin", true),
        ("/site/a/acl_users admin", true),
        ("/site/ab admin", false),
        ("/site/a b/c", false),
        ("/site", false),
    ] {
        let entry = Value::dict([("user_name", Bytes::from(path).into())]);
        assert_eq!(extension::matches(&spec, &entry), expected, "{path}");
    }
    assert!(!extension::matches(&spec, &Value::dict([])));
}
