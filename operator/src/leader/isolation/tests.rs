use super::*;

fn key(name: &str) -> Key {
    Key {
        namespace: "shop".into(),
        name: name.into(),
    }
}

fn unconfirmed(hosts: Hosts) -> Evidence {
    Evidence {
        hosts,
        is_confirmed: false,
    }
}

fn reachability(clusters: &[&[(&str, bool)]]) -> Reachability {
    let reachability = Reachability::default();
    for (at, hosts) in clusters.iter().enumerate() {
        let hosts = hosts
            .iter()
            .map(|(host, reachable)| ((*host).into(), *reachable));
        let name = format!("db-{at}");
        reachability
            .0
            .lock()
            .insert(key(&name), unconfirmed(hosts.collect()));
    }
    reachability
}

#[test]
fn one_reachable_host_of_several_is_isolation() {
    assert!(reachability(&[&[("a", true), ("b", false), ("c", false)]]).is_isolated());
    assert!(reachability(&[&[("a", true), ("b", false)], &[("c", false)]]).is_isolated());
}

#[test]
fn two_or_no_reachable_hosts_are_not_isolation() {
    let two_reachable: &[_] = &[("a", true), ("b", true), ("c", false)];
    assert!(!reachability(&[two_reachable]).is_isolated());
    assert!(!reachability(&[&[("a", true), ("b", false)], &[("c", true)]]).is_isolated());
    let none_reachable: &[_] = &[("a", false), ("b", false), ("c", false)];
    assert!(!reachability(&[none_reachable]).is_isolated());
    assert!(
        !reachability(&[&[("a", true), ("b", false)]]).is_isolated(),
        "with two hosts, either could be the isolated one"
    );
    assert!(!Reachability::default().is_isolated());
}

#[tokio::test(start_paused = true)]
async fn isolation_must_last_for_the_whole_timeout() {
    let reachability = reachability(&[&[("a", true), ("b", false), ("c", false)]]);
    let started = Instant::now();
    let resignations = Resignations::default();
    tokio::join!(reachability.wait_until_isolated(&resignations), async {
        sleep(Duration::from_secs(6)).await;
        reachability.forget(&key("db-0"));
        sleep(Duration::from_secs(6)).await;
        let hosts = [("a", true), ("b", false), ("c", false)];
        let hosts = hosts.map(|(host, reachable)| (host.to_owned(), reachable));
        reachability
            .0
            .lock()
            .insert(key("db-0"), unconfirmed(hosts.into()));
    });
    let after = started.elapsed();
    assert!(
        after >= Duration::from_secs(22) && after < Duration::from_secs(24),
        "{after:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn timeout_doubles_with_each_resignation() {
    let reachability = reachability(&[&[("a", true), ("b", false), ("c", false)]]);
    let resignations = Resignations::default();
    let mut durations = Vec::new();
    for _ in 0..3 {
        let started = Instant::now();
        reachability.wait_until_isolated(&resignations).await;
        durations.push(started.elapsed().as_secs() / 10);
    }
    assert_eq!(durations, [1, 2, 4]);
}

#[test]
fn replica_groups_count_only_as_proof_that_the_certificates_work() {
    let group = (REPLICA_HOSTS, true);
    assert!(reachability(&[&[("a", false), ("b", false), group]]).is_isolated());
    assert!(reachability(&[&[("a", true), ("b", false), ("c", false), group]]).is_isolated());
    assert!(!reachability(&[&[("a", true), ("b", false), group]]).is_isolated());
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_the_primary_confirms_causes_one_quick_resignation() {
    let reachability = reachability(&[&[("a", true), ("b", false), ("c", false)]]);
    reachability
        .0
        .lock()
        .get_mut(&key("db-0"))
        .unwrap()
        .is_confirmed = true;
    let resignations = Resignations::default();
    let mut durations = Vec::new();
    for _ in 0..3 {
        let started = Instant::now();
        reachability.wait_until_isolated(&resignations).await;
        durations.push(started.elapsed().as_secs());
    }
    assert_eq!(durations, [1, 20, 40]);
}
