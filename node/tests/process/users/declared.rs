//! The permissions of users that the operator declares, without a root password.

use standby_control::v1;

use super::*;

const CLIENT: &str = "client.standby.dev";

/// Declares users who may each use the prefix `NAME/`.
async fn declare(cluster: &mut LoopbackCluster, id: u64, names: &[&str]) {
    let users = names.iter().map(|&name| v1::User {
        name: name.into(),
        read_write: vec![format!("{name}/")],
        ..v1::User::default()
    });
    let users = users.collect();
    let list = v1::UserList {
        id,
        users,
        has_other_clients: false,
    };
    let pushed = cluster.set_users(list).await;
    pushed.expect("push the list");
}

async fn wait_until_applied(cluster: &LoopbackCluster, at: usize, id: u64) {
    let is_applied = |report: &v1::Report| report.users.iter().any(|users| users.applied == id);
    let reported = cluster.wait(at, "the users", is_applied).await;
    reported.expect("the list is applied");
}

async fn start_declared() -> (LoopbackCluster, Client) {
    let started = LoopbackCluster::start_with_tls(binary(), &["mutual"; 3]).await;
    let mut cluster = started.expect("start the cluster");
    let mut admin = certified(&cluster, 0, Some(CLIENT)).await;
    admin.put("b/secret", "", None).await.expect("put");
    declare(&mut cluster, 1, &["a", "b"]).await;
    for at in 0..3 {
        wait_until_applied(&cluster, at, 1).await;
    }
    (cluster, admin)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_path_bypasses_a_declared_users_permissions() {
    let (cluster, mut admin) = start_declared().await;
    cluster.ha_client(2).await.expect("the HA port opens");
    for port in [(0, cluster.client_url(0)), (2, cluster.node(2).ha_url())] {
        let connected = connect_to(&cluster, port, Some("a"), ConnectOptions::new()).await;
        let mut client = connected.expect("connect");
        client.put("a/1", "", None).await.expect("put");
        assert_confined(&mut client, DENIED).await;
    }
    // "a/1" and "b/secret".
    let (own, foreign) = (r#"{"key":"YS8x"}"#, r#"{"key":"Yi9zZWNyZXQ="}"#);
    for (user, headers, body, expected) in [
        ("a", "", own, "200 OK"),
        ("a", "", foreign, DENIED),
        ("a", "Origin: https://example.org\r\n", own, ANONYMOUS),
        (CLIENT, "", foreign, "200 OK"),
    ] {
        let response = post_as(&cluster, user, "kv/put", headers, body).await;
        assert!(response.contains(expected), "{user} {body}: {response}");
    }

    admin.user_grant_role("a", "root").await.expect("grant");
    let set_back = async {
        while admin.user_get("a").await.expect("get").roles() != ["standby.dev/a"] {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, set_back).await.expect("it is set back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declared_users_certificate_opens_nothing_while_auth_is_off() {
    const REFUSED: &str = "authentication is required";
    let started = LoopbackCluster::start_with_tls(binary(), &["mutual"; 3]).await;
    let cluster = started.expect("start the cluster");
    cluster.ha_client(2).await.expect("the HA port opens");
    for port in [(0, cluster.client_url(0)), (2, cluster.node(2).ha_url())] {
        let connected = connect_to(&cluster, port, Some("user-a"), ConnectOptions::new()).await;
        let mut client = connected.expect("connect");
        assert_refused(client.get("b", None).await, REFUSED);
        assert_refused(client.put("b", "", None).await, REFUSED);
        assert_refused(client.delete("b", None).await, REFUSED);
        assert_refused(client.lease_grant(60, None).await, REFUSED);
        assert_refused(client.compact(1, None).await, REFUSED);
        assert_refused(client.user_add("root", "mine", None).await, REFUSED);
        assert_refused(client.snapshot().await.map(drop), REFUSED);
    }
    for headers in ["", "Origin: https://example.org\r\n"] {
        let response = post_as(&cluster, "user-a", "kv/range", headers, r#"{"key":"Yg=="}"#).await;
        assert!(response.contains(REFUSED), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_a_failover_interrupts_ends_an_open_watch() {
    let (mut cluster, mut admin) = start_declared().await;
    admin.user_add("kamaji", "secret", None).await.expect("add");
    let mut reader = certified(&cluster, 2, Some("a")).await;
    let mut watch = reader.watch("a/1", None).await.expect("open a stream");
    let mut next = async || timeout(TIMEOUT, watch.message()).await.expect("in time");
    assert!(!next().await.expect("created").expect("created").canceled());

    let names = Vec::from_iter((0..50).map(|number| format!("user-{number}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    declare(&mut cluster, 2, &names).await;
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    wait_until_applied(&cluster, 1, 2).await;

    let mut admin = certified(&cluster, 1, Some(CLIENT)).await;
    admin.put("a/1", "hidden", None).await.expect("put");
    assert_refused(next().await, "may no longer read a watched key");
    admin.user_get("kamaji").await.expect("it is left alone");
    let mut last = certified(&cluster, 1, Some("user-49")).await;
    last.put("user-49/1", "", None).await.expect("put");
}
