//! V5: granting leases, and how long a new primary waits for them to expire.

use super::*;

const ASKED: Leases = Leases {
    asked: true,
    awaited: false,
};
const AWAITED: Leases = Leases {
    asked: false,
    awaited: true,
};

/// Like [`matched_follower`], under a primary that asks for leases.
fn granting_follower() -> Node {
    let mut node = recovered_node("b").log(&[(1, 1), (2, 2)]).settled();
    node.adopt(&paired(2, "a", &["b"]));
    node.welcomed_with(9, 2, at(2, 2), ASKED);
    node
}

/// Promotes `b` after epoch 2, and returns how many milliseconds pass until it serves.
fn wait_after_promotion(mut node: Node) -> u64 {
    node.become_primary(&alone(4, "b"));
    node.durable(4, 4);
    let serves_after = |millis: &u64| {
        node.after((*millis).min(1));
        node.replica.serves()
    };
    (0..1_000).find(serves_after).expect("the node serves")
}

fn reply(node: &mut Node, session: u64, epoch: u64, sequence: u64) {
    let index = node.replica.log().last().index;
    node.receive(
        session,
        Message::HeartbeatReply {
            epoch: Epoch(epoch),
            sequence,
            durable: index,
        },
    );
}

/// The sequence number of the heartbeat among `outputs`.
fn heartbeat_sequence(outputs: &[Output]) -> u64 {
    outputs
        .iter()
        .find_map(|output| match output {
            Output::Send(_, Message::Heartbeat { sequence, .. }) => Some(*sequence),
            _ => None,
        })
        .expect("a heartbeat is sent")
}

#[test]
fn v5_lease_counts_from_when_the_heartbeat_was_sent() {
    let mut node = leasing_primary();
    let sequence = heartbeat_sequence(&node.after(100));
    let sent = node.now;
    node.after(50);
    reply(&mut node, 1, 2, sequence);
    assert_eq!(
        node.replica.read_lease(),
        sent.plus(Timing::default().lease)
    );
}

#[test]
fn v5_pending_standby_must_also_grant_the_lease() {
    let mut node = leasing_primary();
    let view = paired(2, "a", &["b"]);
    let sequence = heartbeat_sequence(&node.after(100));
    reply(&mut node, 1, 2, sequence);
    assert!(node.replica.read_lease() > node.now);
    node.push_view(&view, &["c"], false);
    assert_eq!(node.replica.read_lease(), Micros(0));
}

#[test]
fn v5_reply_later_than_the_lease_grants_nothing() {
    let mut node = leasing_primary();
    let sequence = heartbeat_sequence(&node.after(100));
    node.after(450);
    reply(&mut node, 1, 2, sequence);
    assert!(node.replica.read_lease() <= node.now);
}

#[test]
fn v5_promoted_node_waits_for_its_grants_to_expire() {
    let mut node = granting_follower();
    node.heartbeat(9, 2, 1);
    let granted = node.now;
    let view = bare(3, "b", &["a", "b"]);
    node.adopt(&view);
    let next = paired(4, "b", &["c"]);
    node.adopt(&next);
    node.durable(4, 4);
    node.accept_follower(1, hello("c", &next, &[(1, 1), (2, 2)]));
    node.acked(1, 4, 4);
    assert_eq!(node.replica.commit(), Index(0));
    let timing = Timing::default();
    let expiry = granted.plus(timing.lease).plus(timing.drift);
    node.after(expiry.since(node.now).as_millis() - 1);
    assert_eq!(node.replica.commit(), Index(0));
    node.after(1);
    assert_eq!(node.replica.commit(), Index(4));
}

#[test]
fn v5_stop_proof_skips_the_lease_wait_in_later_epochs_too() {
    let mut node = granting_follower();
    node.heartbeat(9, 2, 1);
    node.push_view(&bare(3, "b", &["a", "b"]), &[], true);
    node.step(Input::ViewStored(Epoch(3)));
    let next = paired(4, "b", &["c"]);
    node.adopt(&next);
    node.durable(4, 4);
    node.accept_follower(1, hello("c", &next, &[(1, 1), (2, 2)]));
    node.acked(1, 4, 4);
    assert_eq!(node.replica.commit(), Index(4));
}

#[test]
fn v5_stop_proof_covers_only_its_own_epoch() {
    let mut node = granting_follower();
    node.heartbeat(9, 2, 1);
    // c, the primary of epoch 3, is proven dead; a, the primary of epoch 2, may still hold b's
    // lease.
    node.adopt(&bare(3, "c", &["b", "c"]));
    node.push_view(&bare(4, "b", &["b", "c"]), &[], true);
    node.step(Input::ViewStored(Epoch(4)));
    let next = paired(5, "b", &["d"]);
    node.adopt(&next);
    let last = node.replica.log().last();
    node.step(Input::Durable(last));
    node.accept_follower(1, hello("d", &next, &[(1, 1), (2, 2)]));
    node.acked(1, 5, last.index.0);
    assert_eq!(node.replica.commit(), Index(0));
    node.after(440);
    assert_eq!(node.replica.commit(), last.index);
}

/// a leads epoch 2 and holds a lease from b. Within that lease, b is promoted in epoch 3, c becomes
/// its synchronous node in 4, and c is promoted in 5. a still serves reads under b's lease,
/// although c never granted one.
#[test]
fn v5_promoted_node_waits_for_a_lease_granted_two_epochs_ago() {
    let mut node = recovered_node("c").log(&[(1, 1), (2, 2)]).settled();
    node.adopt(&bare(3, "b", &["a", "b"]));
    node.welcomed_with(9, 3, at(2, 2), AWAITED);
    node.appended(9, 3, at(2, 2), 3, 0);
    node.durable(3, 3);
    let welcomed = node.now;
    node.adopt(&paired(4, "b", &["c"]));
    node.adopt(&bare(5, "c", &["b", "c"]));
    let next = paired(6, "c", &["d"]);
    node.adopt(&next);
    let last = node.replica.log().last();
    node.step(Input::Durable(last));
    node.accept_follower(1, hello("d", &next, &[(1, 1), (2, 2)]));
    node.acked(1, 6, last.index.0);
    assert_eq!(node.replica.commit(), Index(0), "a may still answer reads");
    let timing = Timing::default();
    let expiry = welcomed.plus(timing.lease).plus(timing.drift);
    node.after(expiry.since(node.now).as_millis());
    assert_eq!(node.replica.commit(), last.index);
}

#[test]
fn v5_process_start_counts_as_a_grant() {
    let mut node = recovered_node("b").log(&[(1, 1)]).started();
    let view = bare(2, "b", &["b"]);
    node.adopt(&view);
    let next = paired(3, "b", &["c"]);
    node.adopt(&next);
    node.durable(3, 3);
    node.accept_follower(1, hello("c", &next, &[(1, 1)]));
    node.acked(1, 3, 3);
    assert_eq!(node.replica.commit(), Index(0));
    node.after(440);
    assert_eq!(node.replica.commit(), Index(3));
}

#[test]
fn v5_promoted_node_waits_only_for_leases_that_were_asked_for() {
    for (mut node, wait_ms) in [(matched_follower(), 0), (granting_follower(), 330)] {
        node.heartbeat(9, 2, 1);
        assert_eq!(wait_after_promotion(node), wait_ms);
    }
}

#[test]
fn v5_restarted_node_waits_until_a_primary_rules_out_all_leases() {
    for (leases, wait_ms) in [(Leases::NONE, 0), (ASKED, 230), (AWAITED, 330)] {
        let restarted = recovered_node("b").view(paired(2, "a", &["b"]));
        let mut node = restarted.log(&[(1, 1), (2, 2)]).started();
        node.after(100);
        node.welcomed_with(9, 2, at(2, 2), leases);
        assert_eq!(wait_after_promotion(node), wait_ms, "{leases:?}");
    }
}

#[test]
fn v5_handshake_says_whether_the_primary_asks_for_leases_or_waits_for_any() {
    let cases = [
        (recovered_node("a").settled(), Leases::NONE),
        (recovered_node("a").leased_reads().settled(), ASKED),
        (recovered_node("a").started(), AWAITED),
    ];
    for (mut node, expected) in cases {
        let view = paired(2, "a", &["b"]);
        node.become_primary(&view);
        let outputs = node.accept_follower(1, hello("b", &view, &[(1, 1)]));
        let said = outputs.iter().find_map(|output| match output {
            Output::Send(_, Message::Welcome { leases, .. }) => Some(*leases),
            _ => None,
        });
        assert_eq!(said, Some(expected));
    }
}

#[test]
fn v2_no_lease_is_granted_while_a_higher_view_is_being_stored() {
    let mut node = matched_follower();
    assert_eq!(node.heartbeat(9, 2, 1).len(), 1);
    node.push_view(&bare(3, "b", &["a", "b"]), &[], false);
    assert_eq!(node.heartbeat(9, 2, 2), []);
}

#[test]
fn v2_heartbeat_from_a_lower_epoch_is_answered_with_the_view() {
    let mut node = matched_follower();
    let next = paired(3, "c", &["b"]);
    node.adopt(&next);
    assert_eq!(node.heartbeat(9, 2, 2), [send(9, Message::ViewIs(next))]);
}

#[test]
fn follower_detects_a_lost_primary_from_heartbeat_intervals() {
    let mut node = matched_follower();
    let link = |node: &Node| {
        let status = node.replica.status(node.now);
        status.primary_link.expect("a follower has a primary link")
    };
    for sequence in 1..=200 {
        node.after(100);
        node.heartbeat(9, 2, sequence);
    }
    assert!(!link(&node).lost, "20 s of regular heartbeats");
    assert!(link(&node).phi_milli < 1_000, "{:?}", link(&node));
    node.after(1_400);
    assert!(!link(&node).lost, "below the minimum silence");
    node.after(200);
    assert!(link(&node).lost);
}
