//! The permissions also apply to what a follower forwards.

use etcd_client::{LeaseTimeToLiveOptions, PutOptions};

use super::*;

/// A client of node 2's HA port. It logs in as `login`, or has a certificate for `common_name`.
async fn forwarded(
    cluster: &LoopbackCluster,
    common_name: Option<&str>,
    login: Option<&str>,
) -> Client {
    cluster.ha_client(2).await.expect("the HA port opens");
    let mut options = ConnectOptions::new();
    if let Some(user) = login {
        options = options.with_user(user, "secret");
    }
    let url = cluster.node(2).ha_url();
    let connected = connect_to(cluster, (2, url), common_name, options).await;
    connected.expect("connect")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_requests_have_the_permissions_of_their_client() {
    let (cluster, _password) = start().await;
    let mut root = forwarded(&cluster, Some("root"), None).await;
    // If a forwarded request got the identity of the node, it could do anything.
    let options = Some(UserAddOptions::new().with_no_pwd());
    root.user_add(NODE_NAME, "", options).await.expect("add");
    let granted = root.user_grant_role(NODE_NAME, "root").await;
    granted.expect("grant");
    let foreign = root.lease_grant(600, None).await.expect("grant").id();
    let attached = Some(PutOptions::new().with_lease(foreign));
    root.put("b/leased", "", attached).await.expect("put");

    let mut clients = [
        (forwarded(&cluster, Some("a"), None).await, DENIED),
        (forwarded(&cluster, None, Some("a")).await, DENIED),
        (forwarded(&cluster, None, None).await, ANONYMOUS),
    ];
    for (client, refusal) in &mut clients {
        assert_confined(client, refusal).await;
        let keys = Some(LeaseTimeToLiveOptions::new().with_keys());
        assert_refused(client.lease_time_to_live(foreign, keys).await, refusal);
        assert_refused(client.lease_keep_alive(foreign).await, refusal);
        assert_refused(client.leases().await, refusal);
        assert_refused(client.lease_revoke(foreign).await, refusal);
    }
    for (client, _) in &mut clients[..2] {
        let own = client.lease_grant(600, None).await.expect("grant").id();
        let attached = Some(PutOptions::new().with_lease(own));
        client.put("a/leased", "", attached).await.expect("put");
        client.lease_keep_alive(own).await.expect("renew");
    }

    let mut primary = certified(&cluster, 0, Some("root")).await;
    primary.user_revoke_role("a", "a").await.expect("revoke");
    for (client, _) in &mut clients[..2] {
        assert_refused(client.put("a/leased", "", None).await, DENIED);
        assert_refused(client.get("a/leased", None).await, DENIED);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_only_the_follower_has_extended_renews_a_lease_on_a_new_primary() {
    let (mut cluster, _password) = start().await;
    let mut client = forwarded(&cluster, None, Some("a")).await;
    let expired_on_node_1 = tokio::time::Instant::now() + Duration::from_millis(3_100);
    let lease = client.lease_grant(600, None).await.expect("grant").id();
    cluster.kill(1).expect("the node is running");
    cluster.node_mut(1).add_flag("--auth-token-ttl=3");
    cluster.start_node(1).await.expect("restart");
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    tokio::time::sleep_until(expired_on_node_1).await;
    client.lease_keep_alive(lease).await.expect("renew");

    let mut root = certified(&cluster, 1, Some("root")).await;
    let changed = root.user_change_password("a", "other").await;
    changed.expect("change the password");
    assert_refused(client.lease_keep_alive(lease).await, "invalid auth token");
}
