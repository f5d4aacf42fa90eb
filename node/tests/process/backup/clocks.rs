//! Restoring to a time, schedules and retention while a clock steps, and after a clean stop.

use etcd_client::Client;
use standby_control::archive::{RESTORED, TARGET_AMBIGUOUS};

use super::bucket::{Bucket, archived, time_between_writes};
use super::standalone::{Standalone, terminate};
use crate::support::{assert_holds, create_all};
use crate::workload::Workload;

const COMPLETED: &str = "completed a base backup";

for_each_interface!(a_time_next_to_a_clock_step_is_refused_with_candidates_that_restore,);

async fn a_time_next_to_a_clock_step_is_refused_with_candidates_that_restore<W: Workload>() {
    let setup = Standalone::new();
    setup.set_clock("node", "+0");
    let (_node, mut writer) = setup.node::<W>("data").await;
    let _archiver = setup.archiver(&["--interval=50ms"]);
    setup.settle().await;
    let mut times = Vec::new();
    for (key, offset) in (0..).zip(["+0", "+2h", "+0", "+0"]) {
        setup.set_clock("node", offset);
        create_all(&mut writer, key..key + 1).await;
        times.push(setup.settle().await);
    }
    assert_holds::<W>(&setup.bucket.restore::<W>(&[&times[2]], 1).await, 0, 3).await;

    let refused = setup.bucket.run::<W>("restore", &[&times[1]]).await;
    refused.assert(TARGET_AMBIGUOUS, "the candidates");
    let message = refused.json["message"].as_str().expect("text");
    let last = message.rsplit(", ").next().expect("a candidate");
    let flag = last
        .replace("revision ", "--revision=")
        .replace("transaction ", "--tid=");
    assert_holds::<W>(&setup.bucket.restore::<W>(&[&flag], 1).await, 0, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_step_of_either_clock_stops_the_schedule_or_retires_a_base() {
    let setup = Standalone::new();
    setup.set_clock("node", "+0");
    setup.set_clock("archiver", "+0");
    let (_node, mut writer) = setup.node::<Client>("data").await;
    let flags = [
        "--interval=50ms",
        "--base-interval=200ms",
        "--deletion-delay=0s",
    ];
    let mut archiver = setup.archiver(&flags);
    setup.settle().await;
    create_all(&mut writer, 0..1).await;
    let time = setup.settle().await;
    create_all(&mut writer, 1..2).await;
    setup.settle().await;
    let before = setup.catalog().await;
    for name in ["node", "archiver"] {
        for offset in ["+30d", "-30d", "+0"] {
            setup.set_clock(name, offset);
            setup
                .wait_logged(COMPLETED, setup.logged(COMPLETED) + 2)
                .await;
            // A new process cannot know that its clock has stepped.
            terminate(archiver).await;
            archiver = setup.archiver(&flags);
            setup.wait_logged(COMPLETED, 2).await;
        }
    }
    setup.settle().await;
    drop(archiver);
    assert_eq!(setup.catalog().await.bases().next(), before.bases().next());
    let restored = setup.bucket.run::<Client>("restore", &[&time]).await;
    restored.assert(RESTORED, "restored revision 2 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_is_complete_up_to_the_stop_of_the_archiver_or_of_the_nodes() {
    for nodes_first in [false, true] {
        let bucket = Bucket::new();
        let (mut cluster, archiver, _) = archived::<Client>(&bucket, 1, &["--interval=1h"]).await;
        // The last periodic tip follows the base backup.
        time_between_writes(&archiver).await;
        let time = time_between_writes(&archiver).await;
        if nodes_first {
            cluster.kill(0).expect("the node is running");
            archiver
                .wait("the lost source", |report| report.source.is_empty())
                .await
                .expect("reported");
        } else {
            super::faults::signal(
                archiver.pid().expect("running"),
                rustix::process::Signal::TERM,
            );
            archiver.wait_for_exit().await.expect("it exits");
        }
        bucket
            .run::<Client>("restore", &["--time", &time])
            .await
            .assert(RESTORED, "revision 1 ");
    }
}
