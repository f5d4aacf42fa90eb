use super::*;

#[test]
fn new_history_round_trips() {
    let history = NewHistory {
        epoch: Epoch(7),
        beyond: 1 << 40,
    };
    assert_eq!(NewHistory::decode(&history.encode()), Some(history));
}

#[test]
fn other_payloads_do_not_decode_as_new_history() {
    for payload in [&[][..], &[1; 16], &[1; 18], &[2; 17]] {
        assert_eq!(NewHistory::decode(payload), None, "{payload:?}");
    }
}
