use proptest::prelude::*;
use prost::Message as _;
use prost_reflect::DescriptorPool;

use super::*;
use crate::pb::etcdserverpb::TxnRequest;

fn txn_descriptor() -> MessageDescriptor {
    static POOL: std::sync::LazyLock<DescriptorPool> =
        std::sync::LazyLock::new(|| DescriptorPool::decode(crate::pb::DESCRIPTORS).unwrap());
    POOL.get_message_by_name("etcdserverpb.TxnRequest").unwrap()
}

#[test]
fn whole_numbers_are_exact_in_any_notation() {
    for (text, value) in [
        ("-9223372036854775808", Some(i128::from(i64::MIN))),
        ("7.587862072907194369e+18", Some(7_587_862_072_907_194_369)),
        ("10.0", Some(10)),
        ("1500e-2", Some(15)),
        ("1.5", None),
        ("1e999999999", None),
        ("+1", None),
        (" 1", None),
        ("", None),
    ] {
        assert_eq!(integer(text), value, "{text}");
    }
}

#[test]
fn deep_transactions_are_refused_without_deep_recursion() {
    let open = r#"{"success":[{"request_txn":"#;
    let close = "}]}";
    let json = [open.repeat(3_000), "{}".to_owned(), close.repeat(3_000)].concat();
    let status = to_grpc(&txn_descriptor(), json.as_bytes()).unwrap_err();
    assert_eq!(status.message(), EtcdError::TxnTooDeep.to_string());
}

#[test]
fn errors_quote_only_the_start_of_a_value() {
    let json = format!(r#"{{"compare":[{{"key":"{}"}}]}}"#, "é".repeat(100_000));
    let status = to_grpc(&txn_descriptor(), json.as_bytes()).unwrap_err();
    assert!(status.message().len() < 2 * GATEWAY_QUOTED_BYTES);
}

fn any_json() -> impl Strategy<Value = String> {
    let leaf = r#"null|true|-?[1-9](\.5)?(e2)?|"(YQ==|YQ|1|MOD|é|\\"|\\\\|\\ud800|\}|)""#;
    let key = "compare|success|request_txn|requestPut|key|lease|target|version|value|prev_kv|x";
    leaf.prop_recursive(5, 24, 3, move |inner| {
        let member = (key, inner.clone()).prop_map(|(key, value)| format!(r#""{key}" :{value}"#));
        prop_oneof![
            prop::collection::vec(inner, 0..3).prop_map(|items| format!("[{}]", items.join(", "))),
            prop::collection::vec(member, 0..3)
                .prop_map(|members| format!("{{{}}}", members.join(","))),
        ]
    })
}

proptest! {
    #[test]
    fn any_valid_json_gives_a_message_or_an_error(inner in any_json()) {
        for json in [format!(r#"{{"compare":[{inner}]}}"#), format!(r#"{{"x":{inner}}}"#), inner] {
            match to_grpc(&txn_descriptor(), json.as_bytes()) {
                Ok(message) => prop_assert!(TxnRequest::decode(&message[PREFIX_BYTES..]).is_ok()),
                Err(status) => prop_assert_eq!(status.code(), tonic::Code::InvalidArgument),
            }
        }
    }
}
