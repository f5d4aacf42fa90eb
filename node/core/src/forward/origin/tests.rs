use super::*;

#[test]
fn origin_has_its_stored_layout() {
    let payload = append(b"ab", 0x0102, Ticket(3));
    let expected = b"ab\xfa\x7f\x10\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";
    assert_eq!(payload, expected[..]);
    assert_eq!(payload.len(), 2 + BYTES);
    assert_eq!(read(&payload), Some((0x0102, Ticket(3))));
}

#[test]
fn other_payloads_have_no_origin() {
    for length in 0..2 * BYTES {
        assert_eq!(read(&vec![7; length]), None);
    }
}

#[test]
fn runs_of_different_nodes_differ() {
    let a = NodeId::new("a", "1");
    let b = NodeId::new("b", "1");
    assert_ne!(run_id(&a, "run"), run_id(&b, "run"));
    assert_ne!(run_id(&a, "run"), run_id(&a, "next"));
}
