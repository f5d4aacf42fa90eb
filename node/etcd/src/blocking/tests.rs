use std::sync::mpsc;
use std::time::Duration;

use super::run_blocking;

/// A generous timeout, so that a failure does not hang the test.
const LIMIT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_during_blocking_work() {
    let (disk, responses) = mpsc::channel();
    let slow = tokio::spawn(async move { run_blocking(|| responses.recv_timeout(LIMIT)) });
    // This task ends the wait, and the runtime has only one worker.
    let other = tokio::spawn(async move { disk.send("read") });
    assert_eq!(slow.await.expect("task finishes"), Ok("read"));
    other
        .await
        .expect("task finishes")
        .expect("receiver is alive");
}

#[tokio::test]
async fn single_threaded_runtime_runs_the_work_inline() {
    assert_eq!(run_blocking(|| 1), 1);
}
