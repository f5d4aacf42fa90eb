//! Tests of the size limits that apply while entries are applied.

use super::*;
use crate::limits::{CHANGES_PER_APPLY, RESPONSES_PER_APPLY_BYTES};

#[test]
fn group_ends_at_the_response_size_limit() {
    let mut m = Machine::new();
    let quarter = "v".repeat(RESPONSES_PER_APPLY_BYTES / 4);
    m.put(put("a", &quarter)).unwrap();
    let read = TxnRequest {
        success: vec![op(Request::RequestRange(range("a", "")))],
        ..TxnRequest::default()
    };
    let group: Vec<Entry> = (0..6).map(|n| m.entry(n, read.clone().into())).collect();
    assert_eq!(m.state.apply(&group).unwrap().len(), 4);
    assert_eq!(m.state.apply(&group[4..]).unwrap().len(), 2);
    assert_eq!(m.state.applied(), group[5].position);
}

#[test]
fn replay_skips_responses_and_rejects_the_same_commands() {
    let mut m = Machine::new();
    m.put(put("a", &"v".repeat(RESPONSES_PER_APPLY_BYTES)))
        .unwrap();
    let write = |key, revision| TxnRequest {
        success: vec![
            op(Request::RequestRange(RangeRequest {
                revision,
                ..range("a", "z")
            })),
            op(Request::RequestPut(put(key, "1"))),
        ],
        ..TxnRequest::default()
    };
    let group = [
        m.entry(0, write("b", 0).into()),
        m.entry(1, write("c", 99).into()),
    ];
    assert_eq!(
        m.state.replay(&group).unwrap(),
        2,
        "a response would have ended the group early"
    );
    assert_eq!((m.get("b").as_deref(), m.get("c")), (Some("1"), None));
}

#[test]
fn group_ends_at_the_change_limit() {
    let mut m = Machine::new();
    let keys = CHANGES_PER_APPLY / 2;
    let puts: Vec<Entry> = (0..2 * keys)
        .map(|n| {
            let range = if n < keys { "a" } else { "b" };
            m.entry(
                u64::try_from(n).unwrap(),
                put(&format!("{range}{n}"), "").into(),
            )
        })
        .collect();
    let mut applied = 0;
    while applied < puts.len() {
        applied += m.state.apply(&puts[applied..]).unwrap().len();
    }
    let group: Vec<Entry> = (0..)
        .zip([delete("a", "b"), delete("b", "c"), delete("c", "d")])
        .map(|(n, request)| m.entry(n, request.into()))
        .collect();
    assert_eq!(m.state.apply(&group).unwrap().len(), 2);
    assert_eq!(m.state.apply(&group[2..]).unwrap().len(), 1);
}

#[test]
fn group_ends_at_the_record_size_limit() {
    let mut m = Machine::new();
    m.put(put(
        "a",
        &"v".repeat(crate::limits::RECORDS_PER_APPLY_BYTES / 4),
    ))
    .unwrap();
    let keep = PutRequest {
        ignore_value: true,
        ..put("a", "")
    };
    let group: Vec<Entry> = (0..6).map(|n| m.entry(n, keep.clone().into())).collect();
    assert_eq!(m.state.replay(&group).unwrap(), 4);
}

#[test]
fn ignore_value_put_fails_if_the_value_outgrew_its_padding() {
    let mut m = Machine::new();
    let keep = PutRequest {
        ignore_value: true,
        ..put("a", "padded")
    };
    m.put(put("a", "a little more")).unwrap();
    m.put(keep.clone()).unwrap();
    assert_eq!(m.get("a").as_deref(), Some("a little more"));
    m.put(put("a", &"v".repeat(1_000))).unwrap();
    assert_eq!(
        m.put(keep),
        Err(EtcdError::TooManyRequests(
            standby_interface::Limit::RequestSize
        ))
    );
}
