//! The published tests of etcd and Kubernetes, as `cargo xtask conformance etcd` runs them.

use standby_e2e::conformance::{self, Options};

use crate::{CPUS, node_binary};

async fn run(quick: bool) {
    let _cpus = CPUS.lock().await;
    let options = Options {
        quick,
        node: Some(node_binary().to_owned()),
        harness: Some(env!("CARGO_BIN_EXE_standby-e2e").into()),
        ..Options::default()
    };
    if let Err(error) = conformance::run(&options).await {
        panic!("{error}");
    }
}

#[tokio::test]
async fn quick_subset_passes() {
    run(true).await;
}

#[tokio::test]
#[ignore = "takes minutes; runs with --full"]
async fn published_suites_pass() {
    run(false).await;
}
