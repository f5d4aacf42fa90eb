use super::*;
use crate::log_index::LogIndex;
use crate::{NodeId, View};

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

/// A log with one entry per listed epoch, released through `base`.
fn log(epochs: &[u64], base: u64) -> LogOutline {
    let mut log = LogIndex::recovered(LogOutline::EMPTY);
    for (index, epoch) in (1..).zip(epochs) {
        log.append(at(*epoch, index));
    }
    log.release_through(Index(base));
    log.outline().clone()
}

fn offer(log: LogOutline) -> Offer {
    Offer {
        cluster_id: ClusterId("c".into()),
        epoch: log.last.epoch,
        log,
        history: Epoch(0),
        state: SourceState::default(),
        restoring: false,
        unusable: None,
    }
}

fn subscribe(log: LogOutline) -> Subscribe {
    Subscribe {
        cluster_id: ClusterId("c".into()),
        name: "s".into(),
        commit: log.last.index,
        log,
        probe: false,
    }
}

fn ping() -> Request {
    Request::Ping {
        sent_at: Micros(7),
        commit: Index(0),
    }
}

fn refusal(actions: &[Action]) -> Option<FailureKind> {
    match actions {
        [Action::Send(Reply::Refused(failure)), Action::Close] => Some(failure.kind),
        _ => None,
    }
}

#[test]
fn committed_logs_are_compared_by_position() {
    let own = offer(log(&[1, 1, 1, 3, 3, 3], 2));
    for (theirs, expected) in [
        (log(&[1, 1], 0), Match::ContinuesFrom(at(1, 2))),
        (log(&[1, 1, 1, 3, 3, 3], 6), Match::ContinuesFrom(at(3, 6))),
        (log(&[], 0), Match::NeedsSnapshot),
        (log(&[1], 0), Match::NeedsSnapshot),
        (log(&[1, 1, 1, 3, 3, 3, 4], 0), Match::Ahead),
        (log(&[1, 1, 1, 3, 3, 3, 4], 7), Match::Ahead),
        (log(&[1, 1, 1, 1], 0), Match::Diverged),
        (log(&[1, 1, 1, 1], 4), Match::Diverged),
        (log(&[1, 1, 1, 1, 1, 1, 1], 7), Match::Diverged),
        (log(&[2], 0), Match::Diverged),
    ] {
        let found = compare(&own, &subscribe(theirs.clone()));
        assert_eq!(found, expected, "{theirs:?}");
    }
}

#[test]
fn an_uncommitted_tail_is_replaced_unless_a_forced_promotion_may_have_lost_it() {
    let mut own = offer(log(&[1, 1, 3], 0));
    let mut theirs = subscribe(log(&[1, 1, 1], 0));
    theirs.commit = Index(1);
    assert_eq!(compare(&own, &theirs), Match::ContinuesFrom(at(1, 2)));
    own.history = Epoch(3);
    assert_eq!(compare(&own, &theirs), Match::Diverged);
}

#[test]
fn no_snapshot_overwrites_a_log_from_before_a_forced_promotion() {
    let mut own = offer(log(&[1, 3, 3, 3], 4));
    own.history = Epoch(3);
    let compare = |epochs| compare(&own, &subscribe(log(epochs, 0)));
    assert_eq!(compare(&[1, 1]), Match::Diverged);
    assert_eq!(compare(&[1, 3]), Match::NeedsSnapshot);
    assert_eq!(compare(&[]), Match::NeedsSnapshot);
}

#[test]
fn a_subscriber_that_is_ahead_is_held_briefly() {
    let request = Request::Subscribe(subscribe(log(&[1, 1], 0)));
    let behind = offer(log(&[1], 0));
    let level = offer(log(&[1, 1], 0));
    let held = || {
        let mut publisher = Publisher::default();
        assert_eq!(publisher.receive(Micros(0), request.clone(), &behind), []);
        publisher
    };
    let caught_up = held().receive(Micros(1), ping(), &level);
    assert_eq!(caught_up[1], Action::Stream { start: at(1, 2) });
    let late = held().receive(CATCH_UP_WITHIN, ping(), &behind);
    assert_eq!(refusal(&late), Some(FailureKind::Behind));
}

#[test]
fn a_restoring_source_holds_a_subscriber_until_it_can_open_a_snapshot() {
    let mut own = offer(log(&[1, 1], 2));
    own.restoring = true;
    let mut publisher = Publisher::default();
    let request = Request::Subscribe(subscribe(LogOutline::EMPTY));
    assert_eq!(publisher.receive(Micros(0), request, &own), []);
    let later = Micros::from_millis(600_000);
    let held = publisher.receive(later, ping(), &own);
    assert!(matches!(held[..], [Action::Send(Reply::Heartbeat { .. })]));
    own.restoring = false;
    let at_least = Index(2);
    let answered = publisher.receive(later, ping(), &own);
    assert_eq!(answered[1], Action::Snapshot { at_least });
}

#[test]
fn another_cluster_is_refused_and_learns_no_state() {
    let mut publisher = Publisher::default();
    let own = offer(log(&[1], 0));
    assert_eq!(publisher.receive(Micros(0), ping(), &own), []);
    let mut theirs = subscribe(LogOutline::EMPTY);
    theirs.cluster_id = ClusterId("other".into());
    let actions = publisher.receive(Micros(0), Request::Subscribe(theirs), &own);
    assert_eq!(refusal(&actions), Some(FailureKind::OtherCluster));
}

#[test]
fn a_view_is_sent_once() {
    let mut own = offer(log(&[1], 0));
    own.state.view = Some(View::first(own.cluster_id.clone(), NodeId::new("a", "1")));
    let mut publisher = Publisher::default();
    let request = Request::Subscribe(subscribe(LogOutline::EMPTY));
    let views = [request, ping()].map(|request| {
        match publisher.receive(Micros(0), request, &own).remove(0) {
            Action::Send(Reply::Accepted { state, .. } | Reply::Heartbeat { state, .. }) => {
                state.view
            }
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(views, [own.state.view, None]);
}

#[test]
fn an_announcement_supersedes_only_a_lower_epoch() {
    let own = offer(log(&[5], 0));
    let announce = |epoch| {
        let cluster_id = own.cluster_id.clone();
        let epoch = Epoch(epoch);
        let request = Request::Announce { cluster_id, epoch };
        Publisher::default().receive(Micros(0), request, &own)
    };
    assert_eq!(announce(6)[0], Action::Superseded(Epoch(6)));
    assert_eq!(announce(5)[0], Action::Send(Reply::Announced));
}
