//! etcd requests at the limits. An entry that one node cannot apply stops every node, at every start.

use etcd_client::{
    Client, DeleteOptions, GetOptions, LeaseGrantOptions, Permission, PutOptions, Txn, TxnOp,
    WatchOptions,
};

use crate::support::{catch_up, start};

/// More than the engine allows in a key.
const LONG_BYTES: usize = 1 << 16;

async fn send_long_names(client: &mut Client) {
    for bytes in [LONG_BYTES - 1, LONG_BYTES, 1 << 20] {
        client.put(vec![0xff; bytes], "", None).await.expect("put");
    }
    for (bytes, is_valid) in [(1_024, true), (1_025, false), (LONG_BYTES, false)] {
        let name = &*"n".repeat(bytes);
        let accepted = [
            client.role_add(name).await.is_ok(),
            client.user_add(name, "password", None).await.is_ok(),
            client.user_grant_role(name, name).await.is_ok(),
            client
                .role_grant_permission(name, Permission::read("a"))
                .await
                .is_ok(),
            client.role_delete(name).await.is_ok(),
            client.user_delete(name).await.is_ok(),
        ];
        assert_eq!(accepted, [is_valid; 6], "{bytes} bytes");
    }
}

async fn send_extreme_numbers(client: &mut Client) {
    for number in [i64::MIN, -1, i64::MAX] {
        let id = Some(LeaseGrantOptions::new().with_id(number));
        client
            .lease_grant(9_000_000_000, id)
            .await
            .expect("granted");
        let leased = Some(PutOptions::new().with_lease(number));
        client.put("leased", "", leased).await.expect("put");
        client.lease_revoke(number).await.expect("revoked");
        assert_eq!(client.lease_grant(number, None).await.is_ok(), number < 0);
        client
            .compact(number, None)
            .await
            .expect_err("no such revision");
        let range = GetOptions::new().with_prefix().with_limit(number);
        for (revision, is_valid) in [(0, true), (number, number == -1)] {
            let read = TxnOp::get("n", Some(range.clone().with_revision(revision)));
            let txn = Txn::new().and_then([TxnOp::put("n", "", None), read]);
            assert_eq!(client.txn(txn).await.is_ok(), is_valid, "{revision}");
        }
    }
}

/// As in etcd, an open-ended deletion lets one revision change a key several times.
async fn send_odd_transactions(client: &mut Client) {
    let delete = |options: DeleteOptions| TxnOp::delete("z", Some(options.with_prev_key()));
    let rest = || delete(DeleteOptions::new().with_from_key());
    let put = |options| TxnOp::put("z", "", Some(options));
    for ops in [
        vec![rest(), put(PutOptions::new()), rest(), rest()],
        vec![rest(), put(PutOptions::new().with_ignore_value())],
        vec![rest(), put(PutOptions::new().with_ignore_lease())],
        vec![delete(DeleteOptions::new().with_range("a"))],
        vec![TxnOp::txn(Txn::new())],
    ] {
        let before = client.put("z", "value", None).await.expect("put");
        let revision = before.header().expect("a header").revision();
        client.compact(revision, None).await.expect("compacted");
        client.txn(Txn::new().and_then(ops)).await.expect("applied");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_applies_or_refuses_extreme_requests_also_after_a_restart() {
    let mut cluster = start::<Client>(2).await;
    let mut client = cluster.client(0).await;
    let previous = Some(WatchOptions::new().with_prev_key());
    let _watch = client.watch("z", previous).await.expect("watched");
    Box::pin(send_extreme_numbers(&mut client)).await;
    Box::pin(send_odd_transactions(&mut client)).await;
    Box::pin(send_long_names(&mut client)).await;
    let expected = client.hash_kv(0).await.expect("hashed").hash();
    catch_up(&cluster, 1).await;
    cluster.kill(1).expect("the standby is running");
    cluster.start_node(1).await.expect("restart");
    catch_up(&cluster, 1).await;
    let found = cluster.client(1).await.hash_kv(0).await;
    assert_eq!(found.expect("hashed").hash(), expected);
}
