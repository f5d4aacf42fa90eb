use standby_core::{ClusterId, NodeId, View};

use super::*;

/// Whether a known view of epoch 2, confirmed `age_ms` ago, is read again.
fn rereads(cached_epoch: Option<i64>, adopted: u64, age_ms: u64) -> bool {
    let node = NodeId::new("db-1", "00000000000000a1");
    let view = View::first(ClusterId("c0ffee".into()), node.clone()).promote(node);
    let hints = ViewHints {
        cached_epoch,
        adopted_epoch: Some(Epoch(adopted)),
    };
    let now = Micros::from_millis(age_ms);
    needs_live_read(&Recorded::View(view), hints, Some(Micros(0)), now)
}

#[test]
fn unknown_view_is_always_read_and_absent_view_once_the_cache_has_one() {
    let reads = |known: &Recorded, cached_epoch| {
        let hints = ViewHints {
            cached_epoch,
            adopted_epoch: None,
        };
        needs_live_read(known, hints, Some(Micros(0)), Micros(0))
    };
    assert!(reads(&Recorded::Unknown, None));
    assert!(!reads(&Recorded::Absent, None));
    assert!(reads(&Recorded::Absent, Some(1)));
}

#[test]
fn view_that_matches_the_cache_and_the_nodes_is_not_read() {
    assert!(!rereads(Some(2), 2, 10 * VIEW_POLL_MS));
}

#[test]
fn newer_cached_view_is_read_at_once() {
    assert!(rereads(Some(3), 2, 0));
    assert!(rereads(Some(3), 3, 0));
}

#[test]
fn view_is_polled_quickly_while_nodes_are_ahead() {
    for cached in [None, Some(1), Some(2)] {
        assert!(!rereads(cached, 3, VIEW_POLL_NODES_AHEAD_MS - 1));
        assert!(rereads(cached, 3, VIEW_POLL_NODES_AHEAD_MS));
    }
}

#[test]
fn view_is_polled_slowly_while_the_cache_is_empty_or_behind() {
    for cached in [None, Some(1)] {
        assert!(!rereads(cached, 2, VIEW_POLL_MS - 1));
        assert!(rereads(cached, 2, VIEW_POLL_MS));
    }
}
