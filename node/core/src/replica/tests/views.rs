//! View adoption and the resulting roles.

use super::*;

#[test]
fn view_is_stored_before_it_takes_effect() {
    let mut node = recovered_node("a").settled();
    let view = bare(1, "a", &["a"]);
    assert_eq!(
        node.push_view(&view, &[], false),
        [Output::StoreView(view.clone())]
    );
    assert_eq!(node.replica.role_kind(), RoleKind::Unassigned);
    assert_eq!(
        node.step(Input::ViewStored(Epoch(1))),
        [
            Output::Follow(None),
            Output::Append(vec![Entry::open(at(1, 1))]),
            Output::Role(RoleKind::Primary),
        ]
    );
}

#[test]
fn follower_connects_to_the_primary_of_its_view() {
    let mut node = recovered_node("b").settled();
    assert_eq!(
        node.adopt(&paired(2, "a", &["b"])),
        [
            Output::Follow(Some(id("a"))),
            Output::Role(RoleKind::Follower)
        ]
    );
}

#[test]
fn view_of_a_lower_epoch_is_ignored() {
    let mut node = matched_follower();
    assert_eq!(node.push_view(&bare(1, "b", &["b"]), &[], false), []);
    assert_eq!(node.replica.epoch(), Epoch(2));
}

#[test]
fn invalid_view_is_ignored() {
    let mut node = matched_follower();
    let mut broken = paired(3, "b", &["a"]);
    broken.complete = ids(&["a"]);
    assert_eq!(node.push_view(&broken, &[], false), []);
    assert_eq!(node.replica.epoch(), Epoch(2));
}

#[test]
fn view_of_another_cluster_is_refused_and_reported() {
    let mut node = matched_follower();
    let mut foreign = paired(9, "b", &["a"]);
    foreign.cluster_id = ClusterId("other".into());
    assert_eq!(node.push_view(&foreign, &[], false), []);
    assert_eq!(node.replica.epoch(), Epoch(2));
    assert!(matches!(
        node.refusal(),
        Some(RefusalReason::ForeignView { .. })
    ));
}

#[test]
fn view_superseded_while_being_stored_is_skipped() {
    let mut node = recovered_node("a").settled();
    node.push_view(&bare(1, "a", &["a"]), &[], false);
    node.push_view(&paired(2, "b", &["a"]), &[], false);
    assert_eq!(node.step(Input::ViewStored(Epoch(1))), []);
    assert_eq!(
        node.step(Input::ViewStored(Epoch(2))),
        [
            Output::Follow(Some(id("b"))),
            Output::Role(RoleKind::Follower)
        ]
    );
}

#[test]
fn primary_becomes_follower_on_a_later_view_from_a_peer() {
    let mut node = serving_primary();
    let next = bare(3, "b", &["a", "b"]);
    assert_eq!(
        node.receive(1, Message::ViewIs(next.clone())),
        [Output::StoreView(next)]
    );
    assert_eq!(
        node.step(Input::ViewStored(Epoch(3))),
        [
            Output::StopStream(SessionId(1)),
            Output::Follow(Some(id("b"))),
            Output::Role(RoleKind::Follower),
        ]
    );
}

#[test]
fn follower_answers_hello_with_its_view() {
    let mut node = matched_follower();
    let view = paired(2, "a", &["b"]);
    assert_eq!(
        node.accept_follower(1, hello("c", &view, &[])),
        [send(1, Message::ViewIs(view))]
    );
}

#[test]
fn follower_with_an_older_view_is_sent_the_view_first() {
    let mut node = serving_primary();
    let old = bare(1, "a", &["a"]);
    assert_eq!(
        node.accept_follower(2, hello("c", &old, &[])),
        [send(2, Message::ViewIs(paired(2, "a", &["b"])))]
    );
}

#[test]
fn v2_primary_commits_nothing_while_storing_a_higher_view() {
    let mut node = leasing_primary();
    node.propose("w");
    node.push_view(&bare(3, "b", &["a", "b"]), &[], false);
    node.durable(2, 3);
    assert_eq!(node.acked(1, 2, 3), []);
    assert_eq!(node.replica.commit(), Index(2));
    assert_eq!(node.replica.read_lease(), Micros(0));
}

#[test]
fn view_with_data_loss_opens_a_new_history() {
    let mut node = recovered_node("c")
        .log(&[(1, 1), (2, 2)])
        .applied(1)
        .settled();
    let view = paired(2, "a", &["b"]).promote_with_loss(id("c"), Index(9));
    node.push_view(&view, &[], false);
    let opening = Entry::open_history(
        at(3, 3),
        NewHistory {
            epoch: Epoch(3),
            beyond: 8,
        },
    );
    assert!(
        node.step(Input::ViewStored(Epoch(3)))
            .contains(&Output::Append(vec![opening]))
    );
}

#[test]
fn loss_record_is_kept_when_a_later_view_omits_it() {
    let mut node = recovered_node("c").log(&[(1, 1)]).settled();
    let view = paired(2, "a", &["b"]).promote_with_loss(id("c"), Index(9));
    node.adopt(&view);
    let without_loss = paired(4, "c", &["d"]);
    let with_loss = View {
        loss: view.loss,
        ..without_loss.clone()
    };
    assert_eq!(
        node.push_view(&without_loss, &[], false),
        [Output::StoreView(with_loss)]
    );
}

#[test]
fn losses_add_up() {
    let view = paired(2, "a", &["b"]).promote_with_loss(id("c"), Index(9));
    let view = view.go_alone().promote_with_loss(id("d"), Index(5));
    let loss = Loss {
        epoch: Epoch(5),
        total: 14,
    };
    assert_eq!(view.loss, Some(loss));
    assert_eq!(view.with_synchronous(ids(&["e"])).loss, Some(loss));
}

#[test]
fn primary_knows_it_is_replaced_before_the_view_is_stored() {
    let mut node = serving_primary();
    assert!(!node.replica.is_being_replaced());
    node.push_view(&paired(3, "a", &["b"]), &[], false);
    assert!(!node.replica.is_being_replaced(), "it remains primary");
    node.push_view(&bare(4, "b", &["a", "b"]), &[], false);
    assert!(node.replica.is_being_replaced());
    node.step(Input::ViewStored(Epoch(4)));
    assert!(!node.replica.is_being_replaced(), "it is a follower now");
}
