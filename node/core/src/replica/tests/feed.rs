//! V12: what a node that is never promoted holds, and which source it uses.

use super::*;
use crate::feed::limits::{DETACHED_AFTER, FALLBACK_AFTER, MEMBERS_ONLY_FOR, SILENT_AFTER};
use crate::feed::{self, Failure, FailureKind, Reply, Request, Source, SourceKind, SourceState};

fn source(name: &str) -> Source {
    Source {
        name: name.into(),
        address: format!("{name}:2383"),
        kind: if name.starts_with("member") {
            SourceKind::Member
        } else {
            SourceKind::Home
        },
    }
}

/// The state of a source that last had contact with a primary `silent_ms` ago.
fn state(commit: u64, silent_ms: u64) -> SourceState {
    let silent = Some(Micros::from_millis(silent_ms));
    SourceState {
        commit: Index(commit),
        age: silent,
        silent,
        ..SourceState::default()
    }
}

fn dialed(outputs: &[Output]) -> Option<(SessionId, &str)> {
    outputs.iter().find_map(|output| match output {
        Output::Feed(feed::Output::Dial(session, source)) => Some((*session, &*source.name)),
        _ => None,
    })
}

impl NodeBuilder {
    fn never_promoted(self) -> Node {
        let now = Micros::from_millis(START_MS);
        let replica = Replica::never_promoted(self.start, now);
        Node { replica, now }
    }
}

impl Node {
    fn feed(&mut self, input: feed::Input) -> Vec<Output> {
        self.step(Input::Feed(input))
    }

    fn list(&mut self, names: &[&str]) -> Vec<Output> {
        let sources = names.iter().map(|name| source(name));
        self.feed(feed::Input::Sources(sources.collect()))
    }

    fn reply(&mut self, session: SessionId, reply: Reply) -> Vec<Output> {
        self.feed(feed::Input::Reply(session, reply))
    }

    /// Lists the sources, and connects to the first.
    fn connect(&mut self, names: &[&str]) -> SessionId {
        let (session, _) = dialed(&self.list(names)).expect("a source is dialed");
        self.feed(feed::Input::Connected(session));
        session
    }

    fn accept(&mut self, session: SessionId, start: Position) -> Vec<Output> {
        let state = state(start.index.0, 0);
        let start = Some(start);
        self.reply(session, Reply::Accepted { start, state })
    }

    fn subscription(&self) -> feed::Subscription {
        self.replica.subscription(self.now).expect("a subscriber")
    }

    /// Runs for `span` among sources that hold the node's log. `silent_ms` says how long each has
    /// lacked a primary, or `None` if it is down. Returns the source that feeds the node.
    fn run(&mut self, span: Micros, sessions: &mut Sessions, silent_ms: Silence) -> Option<String> {
        let end = self.now.plus(span);
        while self.now < end {
            let mut outputs = self.after(100);
            while !outputs.is_empty() {
                let Output::Feed(output) = outputs.remove(0) else {
                    continue;
                };
                if let Some(input) = answer(output, sessions, silent_ms) {
                    outputs.extend(self.feed(input));
                }
            }
        }
        self.subscription().source.map(|source| source.name)
    }
}

type Sessions = BTreeMap<SessionId, String>;
type Silence = fn(&str) -> Option<u64>;

fn answer(output: feed::Output, names: &mut Sessions, silent_ms: Silence) -> Option<feed::Input> {
    let (session, request) = match output {
        feed::Output::Dial(session, source) => {
            names.insert(session, source.name);
            (session, None)
        }
        feed::Output::Send(session, request) => (session, Some(request)),
        _ => return None,
    };
    let Some(silent_ms) = silent_ms(&names[&session]) else {
        return Some(feed::Input::Closed(session, Failure::unreachable("down")));
    };
    let state = state(1, silent_ms);
    let reply = match request {
        None => return Some(feed::Input::Connected(session)),
        Some(Request::Subscribe(subscribe)) => {
            let start = Some(subscribe.log.last);
            Reply::Accepted { start, state }
        }
        Some(Request::Ping { sent_at: echo, .. }) => Reply::Heartbeat { echo, state },
        Some(other) => panic!("{other:?}"),
    };
    Some(feed::Input::Reply(session, reply))
}

/// A node whose first dial is still to come.
fn listed(builder: NodeBuilder, names: &[&str]) -> Node {
    let mut node = builder.never_promoted();
    let sources = feed::Input::Sources(names.iter().map(|name| source(name)).collect());
    node.replica.step(node.now, Input::Feed(sources));
    node
}

fn member() -> NodeBuilder {
    recovered_node("n").log(&[(1, 1)]).applied(1)
}

fn seconds(count: u64) -> Micros {
    Micros::from_millis(1_000 * count)
}

#[test]
fn a_source_offers_only_committed_entries_and_a_view_that_has_one() {
    let mut node = serving_primary();
    node.propose("x");
    node.durable(2, 3);
    let offer = node.replica.offer(node.now);
    assert_eq!(offer.log.last, at(2, 2));
    assert_eq!(offer.state.view.map(|view| view.epoch), Some(Epoch(2)));
    node.adopt(&bare(3, "a", &["a", "b"]));
    assert_eq!(node.replica.offer(node.now).state.view, None);
}

#[test]
fn a_primary_without_its_standby_is_not_current() {
    let mut node = serving_primary();
    node.after(100);
    node.step(Input::Closed(SessionId(1)));
    node.after(5_000);
    let age = node.replica.offer(node.now).state.age;
    assert_eq!(age, Some(Micros::from_millis(5_100)));
}

#[test]
fn a_replica_is_only_as_current_as_its_primary() {
    let mut primary = serving_primary();
    primary.after(100);
    let heartbeat = primary
        .after(5_000)
        .into_iter()
        .find_map(|output| match output {
            Output::Send(_, heartbeat @ Message::Heartbeat { .. }) => Some(heartbeat),
            _ => None,
        });
    let mut replica = matched_follower();
    replica.receive(9, heartbeat.expect("a heartbeat is due"));
    let state = replica.replica.offer(replica.now).state;
    let expected = Some(Micros::from_millis(5_100));
    assert_eq!((state.age, state.silent), (expected, expected));
}

#[test]
fn another_source_s_refusal_is_forgotten_once_a_primary_s_entries_arrive() {
    let mut node = member().never_promoted();
    let session = node.connect(&["stale", "home"]);
    let refusal = Reply::Refused(Failure::new(FailureKind::Diverged, "why"));
    let (session, _) = dialed(&node.reply(session, refusal)).expect("the next source");
    node.feed(feed::Input::Connected(session));
    node.accept(session, at(1, 1));
    node.feed(feed::Input::Closed(session, Failure::unreachable("down")));
    let (_, failure) = node.subscription().failure.expect("a failure");
    assert_eq!(failure.kind, FailureKind::Unreachable);
}

#[test]
fn pushed_views_and_peers_are_ignored() {
    let mut node = member().never_promoted();
    node.after(1);
    assert_eq!(node.push_view(&bare(9, "n", &["n"]), &[], true), []);
    assert_eq!(node.push_view(&paired(9, "a", &["n"]), &[], true), []);
    let closed = node.step(Input::Accepted(SessionId(7)));
    assert_eq!(closed, [Output::Close(SessionId(7))]);
}

#[test]
fn a_fed_view_is_stored_but_assigns_no_role() {
    let mut node = member().never_promoted();
    let session = node.connect(&["home"]);
    let start = Some(at(1, 1));
    let view = bare(2, "n", &["n"]);
    let state = SourceState {
        view: Some(view.clone()),
        ..state(1, 0)
    };
    let outputs = node.reply(session, Reply::Accepted { start, state });
    assert_eq!(outputs, [Output::StoreView(view)]);
    assert_eq!(node.step(Input::ViewStored(Epoch(2))), []);
    assert!(node.replica.is_never_promoted() && node.replica.epoch() == Epoch(2));
}

#[test]
fn entries_commit_once_durable_and_a_gap_closes_the_connection() {
    let mut node = member().never_promoted();
    let session = node.connect(&["home"]);
    node.accept(session, at(1, 1));
    let batch = |previous, to| Reply::Entries {
        previous,
        entries: entries(2, previous, to),
    };
    let appended = node.reply(session, batch(at(1, 1), 3));
    assert_eq!(appended, [Output::Append(entries(2, at(1, 1), 3))]);
    assert_eq!(node.durable(2, 3), [Output::Commit(Index(3))]);
    let closed = node.reply(session, batch(at(2, 4), 5));
    assert_eq!(closed, [Output::Feed(feed::Output::Close(session))]);
}

#[test]
fn a_restart_commits_the_whole_marked_log() {
    let mut node = member().log(&[(1, 1), (1, 2)]).never_promoted();
    node.replica.recall_committed(at(7, 2));
    assert_eq!(node.replica.commit(), Index(1), "another log's position");
    node.replica.recall_committed(at(1, 2));
    assert_eq!(node.replica.drain(), [Output::Commit(Index(2))]);
}

#[test]
fn a_former_candidate_keeps_its_tail_until_a_source_contradicts_it() {
    let mut node = member().log(&[(1, 1), (1, 2), (1, 3)]).never_promoted();
    assert_eq!(node.after(1), []);
    let session = node.connect(&["home"]);
    let expected = [
        Output::Truncate(Index(2)),
        Output::Feed(feed::Output::MarkCommittedOnly),
        Output::Commit(Index(2)),
    ];
    assert_eq!(node.accept(session, at(1, 2)), expected);
}

#[test]
fn committed_entries_are_never_truncated() {
    let mut node = member().log(&[(1, 1), (1, 2)]).applied(2).never_promoted();
    let session = node.connect(&["home"]);
    let closed = Output::Feed(feed::Output::Close(session));
    assert_eq!(node.accept(session, at(1, 1)), [closed]);
}

#[test]
fn a_former_subscriber_leads_no_epoch_that_its_log_already_has() {
    let mut node = recovered_node("n").log(&[(1, 1), (5, 2)]).settled();
    node.adopt(&bare(5, "n", &["n"]));
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
    node.adopt(&bare(1 << 40, "n", &["n"]));
    assert_eq!(node.replica.log().last(), at(1 << 40, 3));
}

#[test]
fn a_diverged_node_keeps_its_volume_and_feeds_no_other() {
    let mut node = member().never_promoted();
    let session = node.connect(&["home"]);
    let refusal = Reply::Refused(Failure::new(FailureKind::Diverged, "why"));
    let closed = Output::Feed(feed::Output::Close(session));
    assert_eq!(node.reply(session, refusal), [closed]);
    let (_, failure) = node.subscription().failure.expect("a failure");
    assert_eq!(failure.kind, FailureKind::Diverged);
    assert!(node.replica.offer(node.now).unusable.is_some());
}

#[test]
fn a_damaged_volume_is_discarded_only_for_a_source_that_has_its_data() {
    for (commit, discarded) in [(1, false), (2, true)] {
        let what = "a bad frame".to_owned();
        let damaged = member()
            .applied(2)
            .refusal(RefusalReason::DamagedLog { what });
        let mut node = damaged.never_promoted();
        let session = node.connect(&["home"]);
        let start = Some(at(1, 1));
        let state = state(commit, 0);
        let outputs = node.reply(session, Reply::Accepted { start, state });
        assert_eq!(outputs.contains(&Output::Discard), discarded);
    }
}

#[test]
fn a_snapshot_is_followed_by_a_handshake_on_the_same_connection() {
    let mut node = member().never_promoted();
    let session = node.connect(&["home"]);
    assert!(!node.replica.begin_snapshot(session), "not announced");
    let start = None;
    let state = state(9, 0);
    node.reply(session, Reply::Accepted { start, state });
    assert!(node.replica.begin_snapshot(session));
    let outputs = node.step(Input::SnapshotInstalled(at(3, 9)));
    let Some(Output::Feed(feed::Output::Send(on, Request::Subscribe(again)))) = outputs.last()
    else {
        panic!("{outputs:?}");
    };
    assert_eq!((*on, again.log.last), (session, at(3, 9)));
}

#[test]
fn a_silent_source_is_left() {
    let mut node = member().never_promoted();
    let session = node.connect(&["home"]);
    node.accept(session, at(1, 1));
    node.after(SILENT_AFTER.as_millis() - 1);
    node.feed(feed::Input::Alive(session));
    let closed = Output::Feed(feed::Output::Close(session));
    assert!(!node.after(SILENT_AFTER.as_millis() - 1).contains(&closed));
    assert!(node.after(1).contains(&closed));
    let subscription = node.subscription();
    assert!(!subscription.attached && subscription.lag >= seconds(19));
}

#[test]
fn the_next_source_takes_over_and_the_preferred_one_is_returned_to() {
    let mut node = listed(member(), &["member", "home"]);
    let sessions = &mut Sessions::new();
    let all_up: Silence = |_| Some(0);
    assert_eq!(node.run(seconds(2), sessions, all_up).unwrap(), "member");
    let member_down: Silence = |name| (name == "home").then_some(0);
    assert_eq!(node.run(seconds(1), sessions, member_down).unwrap(), "home");
    // A member that is back, but has no source of its own yet, is not returned to.
    let detached: Silence = |name| Some(if name == "home" { 0 } else { 60_000 });
    assert_eq!(node.run(seconds(9), sessions, detached).unwrap(), "home");
    assert_eq!(node.run(seconds(3), sessions, all_up).unwrap(), "member");
    assert!(node.subscription().lag < seconds(1));
}

#[test]
fn a_detached_member_is_left_only_after_it_had_time_to_reconnect() {
    let mut node = listed(member(), &["member", "home"]);
    let sessions = &mut Sessions::new();
    let partitioned: Silence = |name| (name == "member").then_some(60_000);
    let long = DETACHED_AFTER.plus(seconds(20));
    assert_eq!(node.run(long, sessions, partitioned).unwrap(), "member");
    assert!(node.subscription().failure.is_some());
    let healed: Silence = |name| Some(if name == "home" { 0 } else { 60_000 });
    assert_eq!(
        node.run(FALLBACK_AFTER, sessions, healed).unwrap(),
        "member"
    );
    assert_eq!(node.run(seconds(5), sessions, healed).unwrap(), "home");
}

#[test]
fn an_empty_node_waits_for_its_members_before_it_crosses_the_link() {
    let mut node = listed(recovered_node("n"), &["member", "home"]);
    let sessions = &mut Sessions::new();
    let member_down: Silence = |name| (name == "home").then_some(0);
    let almost = MEMBERS_ONLY_FOR.since(seconds(1));
    assert_eq!(node.run(almost, sessions, member_down), None);
    assert_eq!(node.run(seconds(3), sessions, member_down).unwrap(), "home");
}
