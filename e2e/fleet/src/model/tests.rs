use super::*;
use standby_core::ClusterId;

fn id(name: &str) -> NodeId {
    NodeId::new(name, name)
}

fn all(names: &[&str]) -> BTreeSet<NodeId> {
    names.iter().map(|name| id(name)).collect()
}

fn three() -> Cluster {
    let mut cluster = Cluster::default();
    for name in ["a", "b", "c"] {
        cluster.add(Node::new(id(name), "x".to_owned()));
    }
    cluster
}

fn push_to_all(cluster: &mut Cluster, view: &View, awaited: &[&str]) {
    for name in ["a", "b", "c"] {
        cluster.push(name, view.clone(), all(awaited));
    }
}

fn report(cluster: &Cluster, name: &str) -> v1::Report {
    cluster.report(name).expect("the node is running")
}

/// A cluster in epoch 2, with `a` as primary and `b` as synchronous standby.
fn serving() -> (Cluster, View) {
    let mut cluster = three();
    let first = View::first(ClusterId("x".into()), id("a"));
    push_to_all(&mut cluster, &first, &["b"]);
    let second = first.with_synchronous(all(&["b"]));
    push_to_all(&mut cluster, &second, &[]);
    (cluster, second)
}

#[test]
fn a_follower_is_complete_only_when_the_primary_waits_for_it() {
    let mut cluster = three();
    let first = View::first(ClusterId("x".into()), id("a"));
    push_to_all(&mut cluster, &first, &["b"]);
    let peers = report(&cluster, "a").peers;
    let complete: Vec<bool> = peers.iter().map(|peer| peer.complete).collect();
    assert_eq!((peers.len(), complete), (2, vec![true, false]));
    assert!(
        !report(&cluster, "a").serving,
        "there is no synchronous standby yet"
    );
}

#[test]
fn a_primary_serves_until_its_standby_dies() {
    let (mut cluster, _) = serving();
    assert!(report(&cluster, "a").serving);
    assert_eq!(report(&cluster, "c").commit_index, 2);
    cluster.set_alive("b", false);
    assert!(!report(&cluster, "a").serving);
    assert!(cluster.report("b").is_none());
}

#[test]
fn followers_of_a_dead_primary_report_connection_refused() {
    let (mut cluster, _) = serving();
    cluster.set_alive("a", false);
    let link = report(&cluster, "b").primary_link.expect("b is a follower");
    assert_eq!(link.state(), v1::LinkState::Refused);
}

#[test]
fn a_killed_primary_rejoins_as_a_follower() {
    let (mut cluster, view) = serving();
    cluster.set_alive("a", false);
    let next = view.promote(id("b"));
    push_to_all(&mut cluster, &next, &["c"]);
    let settled = next.with_synchronous(all(&["c"]));
    cluster.push("b", settled.clone(), BTreeSet::new());
    cluster.push("c", settled.clone(), BTreeSet::new());
    assert!(report(&cluster, "b").serving);
    cluster.set_alive("a", true);
    cluster.push("a", settled, BTreeSet::new());
    assert_eq!(report(&cluster, "a").role(), v1::Role::Follower);
    let last = |name| report(&cluster, name).log_last_index;
    assert_eq!(last("a"), last("b"));
}

#[test]
fn a_restarted_primary_holds_no_role_in_its_old_epoch() {
    let (mut cluster, view) = serving();
    cluster.set_alive("a", false);
    cluster.set_alive("a", true);
    cluster.push("a", view, BTreeSet::new());
    assert_eq!(report(&cluster, "a").role(), v1::Role::Restarted);
}

#[test]
fn writes_need_the_primary_and_the_standby_but_not_the_replica() {
    let is_writable_without = |name| {
        let (mut cluster, _) = serving();
        cluster.set_alive(name, false);
        cluster.is_writable()
    };
    assert_eq!(
        ["a", "b", "c"].map(is_writable_without),
        [false, false, true]
    );
}
