//! An etcd cluster's conversion from tables to segments.

use etcd_client::Client;
use standby_store::engine::FjallEngine;
use standby_testkit::LoopbackCluster;

use crate::support::{
    SMALL_SEGMENTS, assert_holds, catch_up, client, create_all, start, start_in_layout, take_over,
};

fn has_segments<const N: usize>(cluster: &LoopbackCluster) -> [bool; N] {
    std::array::from_fn(|at| FjallEngine::has_segments(&cluster.node(at).data_dir().join("engine")))
}

/// Gives a node its turn, and writes `keys` meanwhile.
async fn convert(cluster: &mut LoopbackCluster, at: usize, keys: std::ops::Range<u64>) {
    let primary = cluster.primary().await.expect("a primary");
    let waits = cluster.wait(at, "its turn", |report| report.awaits_conversion);
    waits.await.expect("the node waits");
    cluster.allow_conversion(Some(at)).await.expect("push");
    let mut writer = client::<Client>(cluster, primary).await;
    let converted = cluster.wait(at, "the end", |report| {
        !report.awaits_conversion && !report.converting
    });
    let (converted, ()) = tokio::join!(converted, create_all(&mut writer, keys));
    converted.expect("the node converts");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_segments() {
    let cluster = start::<Client>(2).await;
    // Each node converts just before it applies its first entry, and the primary may be the slower one.
    create_all(&mut client::<Client>(&cluster, 0).await, 0..1).await;
    catch_up(&cluster, 1).await;
    assert_eq!(has_segments(&cluster), [true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_converts_in_its_turn_through_a_failover() {
    let mut cluster = start_in_layout::<Client>(3, &[SMALL_SEGMENTS], true).await;
    create_all(&mut client::<Client>(&cluster, 0).await, 0..20).await;
    catch_up(&cluster, 2).await;
    cluster.allow_conversion(None).await.expect("push");
    convert(&mut cluster, 1, 20..120).await;
    assert_eq!(has_segments(&cluster), [false, true, false]);

    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    cluster.start_node(0).await.expect("restart");
    convert(&mut cluster, 2, 120..140).await;
    convert(&mut cluster, 0, 140..160).await;
    assert_eq!(has_segments(&cluster), [true; 3]);
    cluster.kill(0).expect("the node is running");
    cluster.start_node(0).await.expect("restart");
    for at in 0..3 {
        catch_up(&cluster, at).await;
        assert_holds::<Client>(&cluster, at, 160).await;
    }
}
