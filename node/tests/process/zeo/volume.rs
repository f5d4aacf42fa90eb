//! Volumes of the wrong interface, and damaged record files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use standby_core::OTHER_INTERFACE_MESSAGE;
use standby_testkit::Interface;

use super::client::Zeo;
use crate::damage::{damage_record, used_cluster};
use crate::support::{assert_holds, catch_up, client, create_all, shut_down, start, value};
use crate::workload::Workload;

for_each_interface!(volume_is_refused_and_unchanged_under_the_other_interface);

/// The content of every file below `dir`; directories count as empty files.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).expect("open the directory") {
        let path = entry.expect("list the directory").path();
        let content = if path.is_dir() {
            found.extend(files(&path));
            Vec::new()
        } else {
            std::fs::read(&path).expect("read the file")
        };
        found.insert(path, content);
    }
    found
}

async fn volume_is_refused_and_unchanged_under_the_other_interface<W: Workload>() {
    let mut cluster = start::<W>(2).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..5).await;
    // A kill leaves work for recovery, which must not run either.
    cluster.kill(1).expect("the node is running");
    let before = files(cluster.node(1).data_dir());

    cluster.node_mut(1).set_interface(match W::INTERFACE {
        Interface::Etcd => Interface::Zeo,
        Interface::Zeo => Interface::Etcd,
    });
    cluster.launch(1).expect("start");
    let refused = cluster
        .wait_for_log_or_control_port(1, OTHER_INTERFACE_MESSAGE)
        .await;
    let log = cluster.node(1).log_tail();
    assert!(log.contains(OTHER_INTERFACE_MESSAGE), "{refused:?}: {log}");
    assert!(!cluster.wait_for_exit(1).expect("the node exits").success());
    assert!(
        before == files(cluster.node(1).data_dir()),
        "the volume was changed"
    );

    cluster.node_mut(1).set_interface(W::INTERFACE);
    cluster.start_node(1).await.expect("restart");
    catch_up(&cluster, 1).await;
    assert_holds::<W>(&cluster, 1, 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_record_exits_the_node_and_the_next_start_rebuilds_the_state() {
    let mut cluster = used_cluster::<Zeo>().await;
    shut_down(&mut cluster, 2);
    damage_record(cluster.node(2).data_dir(), "value-37");

    cluster
        .start_node(2)
        .await
        .expect("startup reads no records");
    catch_up(&cluster, 2).await;
    let mut reader = Zeo::read_only(cluster.node(2)).await.expect("connect");
    assert_eq!(reader.read(36).await.expect("readable"), Some(value(36)));
    let read = reader.read(37).await;
    assert!(
        read.is_err(),
        "a damaged record was served as {read:?}: {}",
        cluster.node(2).log()
    );
    let logged = cluster.node(2).log_tail();
    assert!(logged.contains("fatal error, exiting"), "{logged}");
    assert!(!cluster.wait_for_exit(2).expect("the node exits").success());

    cluster.start_node(2).await.expect("restart");
    assert!(cluster.node(2).log().contains("the state is damaged"));
    catch_up(&cluster, 2).await;
    assert_holds::<Zeo>(&cluster, 2, 50).await;
}
