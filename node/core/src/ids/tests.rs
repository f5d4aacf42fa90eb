use super::*;

#[test]
fn node_id_round_trips_as_name_and_volume() {
    let node = NodeId::new("db-1", "00ff");
    assert_eq!(node.to_string(), "db-1/00ff");
    assert_eq!("db-1/00ff".parse(), Ok(node));
}

#[test]
fn node_id_requires_name_and_volume() {
    for text in ["db-1", "db-1/", "/00ff", ""] {
        assert!(text.parse::<NodeId>().is_err(), "{text}");
    }
}
