use std::collections::BTreeSet;

use prost_reflect::Kind;

use super::*;

#[test]
fn every_method_except_range_stream_has_a_path() {
    let routes = Routes::new();
    let covered: BTreeSet<&str> = routes
        .by_path
        .values()
        .map(|route| route.uri.path())
        .collect();
    let pool = DescriptorPool::decode(crate::pb::DESCRIPTORS).unwrap();
    let mut missing = Vec::new();
    for service in pool.services() {
        let path = |name: &str| format!("/{}/{name}", service.full_name());
        missing.extend(service.methods().map(|method| path(method.name())));
    }
    missing.retain(|path| !covered.contains(path.as_str()));
    assert_eq!(missing, ["/etcdserverpb.KV/RangeStream"]);
}

/// Asserts that the conversions support every field of `message` and of the messages in it.
fn assert_supported(message: &MessageDescriptor, is_response: bool, seen: &mut BTreeSet<String>) {
    if !seen.insert(message.full_name().to_owned()) {
        return;
    }
    for field in message.fields() {
        let name = field.full_name();
        assert!(!field.is_map() && field.number() < 128, "{name}");
        assert!(!(is_response && field.is_packed()), "{name}");
        match field.kind() {
            Kind::Message(inner) => assert_supported(&inner, is_response, seen),
            Kind::Int64 | Kind::Uint64 | Kind::Bool | Kind::String | Kind::Bytes => {}
            kind => assert!(
                matches!(kind, Kind::Enum(_)) || (is_response && kind == Kind::Uint32),
                "{name}"
            ),
        }
    }
}

#[test]
fn messages_have_only_the_field_types_that_are_converted() {
    for route in Routes::new().by_path.values() {
        assert_supported(&route.request, false, &mut BTreeSet::new());
        assert_supported(&route.response, true, &mut BTreeSet::new());
    }
}
