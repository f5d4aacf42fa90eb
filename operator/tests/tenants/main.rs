//! A seeded property test of the operator's process: whatever other tenants store, and whatever their
//! nodes report, a healthy cluster fails over, nothing panics, and memory stays within the chart's limit.
//!
//! `TENANTS_SEEDS` sets the number of seeds, and `TENANTS_FROM` the first. A seed fixes the objects and
//! the sequence of wrong reports, but not their timing.
//!
//! [`access`] has the tests of the tenants within one cluster.

#![allow(
    clippy::unwrap_used,
    reason = "the helpers of a test fail by panicking"
)]

mod access;
mod api_server;
mod kubelet;
mod odd_objects;
mod wrong_reports;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use self::api_server::ApiServer;
use self::kubelet::Kubelet;
use self::wrong_reports::WrongReports;

const HEALTHY: &str = "healthy";
/// The namespaces whose nodes send wrong reports.
const LYING: [&str; 4] = ["lying-0", "lying-1", "lying-2", "lying-3"];
const REPORTS_PER_SEED: u64 = 2_000;
const MEMORY_LIMIT_KIB: u64 = 256 << 10;
const TIMEOUT: Duration = Duration::from_mins(2);

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_cluster_fails_over_beside_odd_objects_and_wrong_reports() {
    let first = setting("TENANTS_FROM", 0);
    for seed in first..first + setting("TENANTS_SEEDS", 1) {
        eprintln!("seed {seed}");
        run(seed).await;
    }
}

async fn run(seed: u64) {
    let api = ApiServer::start().await;
    let mut random = StdRng::seed_from_u64(seed);
    let reports = Arc::new(WrongReports::new(seed));
    let mut kubelet = Kubelet::new(api.clone(), seed);
    api.store("standbyclusters", cluster(HEALTHY, "db"));
    for (number, namespace) in LYING.into_iter().enumerate() {
        let mut lying = cluster(namespace, "db");
        lying["spec"]["failover"] =
            json!({"detection": {"heartbeatIntervalMs": 20, "silenceMinMs": 100}});
        if number == 0 {
            lying["spec"]["replicaGroups"] = json!([{"name": "far"}]);
            lying["spec"]["feed"] = json!({"sites": [{"name": "a", "mayTakeOver": true}]});
        }
        api.store("standbyclusters", lying);
        kubelet.falsify(namespace, reports.clone());
    }
    // The first half is there when the caches are listed, and the second arrives through the watches.
    let mut invalid = odd_objects::store(&api, "odd-0", &mut random);
    let directory = tempfile::tempdir().unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_standby-operator"));
    let mut operator = Operator::start(program, &api, directory.path());
    let status =
        |namespace: &str, name: &str| api.get("standbyclusters", namespace, name)["status"].take();
    let is_safe = |namespace| has_condition(&status(namespace, "db"), "Safe", "CanFailOver");
    let all_safe = || is_safe(HEALTHY) && LYING.into_iter().all(is_safe);
    operator
        .wait_for("the clusters to start", &mut kubelet, all_safe)
        .await;

    invalid.extend(odd_objects::store(&api, "odd-1", &mut random));
    reports.begin();
    operator
        .wait_for("wrong reports", &mut kubelet, || {
            reports.count() >= REPORTS_PER_SEED
        })
        .await;
    let primary = status(HEALTHY, "db")["primary"]
        .as_str()
        .unwrap()
        .to_owned();
    kubelet.kill(HEALTHY, &primary).await;
    let has_failed_over = || {
        let slice = api.get("endpointslices", HEALTHY, "db-rw");
        let target = slice["endpoints"][0]["targetRef"]["name"].as_str();
        target.is_some_and(|target| target != primary)
            && has_condition(&status(HEALTHY, "db"), "Available", "AcceptsWrites")
    };
    operator
        .wait_for("the failover", &mut kubelet, has_failed_over)
        .await;
    for (namespace, name) in &invalid {
        let is_invalid = || has_condition(&status(namespace, name), "Stalled", "Invalid");
        operator
            .wait_for(
                &format!("{namespace}/{name} to be Invalid"),
                &mut kubelet,
                is_invalid,
            )
            .await;
    }
    let peak_kib = operator.peak_memory_kib();
    eprintln!(
        "{} wrong reports; the operator's peak was {} MiB",
        reports.count(),
        peak_kib >> 10
    );
    assert!(peak_kib < MEMORY_LIMIT_KIB);
    kubelet.stop().await;
}

fn cluster(namespace: &str, name: &str) -> Value {
    json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": {"namespace": namespace, "name": name, "generation": 1},
        "spec": {"storage": {"size": "1Gi"}},
    })
}

fn has_condition(status: &Value, kind: &str, reason: &str) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == kind && condition["reason"] == reason)
}

struct Operator {
    process: Child,
    log: std::path::PathBuf,
}

impl Operator {
    fn start(program: &Path, api: &ApiServer, directory: &Path) -> Self {
        let kubeconfig = directory.join("kubeconfig");
        let log = directory.join("log");
        let config = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": api.url()}}],
            "users": [{"name": "test", "user": {}}],
        });
        std::fs::write(&kubeconfig, config.to_string()).unwrap();
        let process = Command::new(program)
            .args([
                "--node-image=node:1",
                "--identity=test",
                "--listen=127.0.0.1:0",
                "--log=warn",
            ])
            // The mock shares its threads with the test, and may be slow.
            .args([
                "--lease-duration-ms=60000",
                "--lease-renew-deadline-ms=40000",
            ])
            .env_clear()
            .env("KUBECONFIG", kubeconfig)
            .stderr(std::fs::File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self { process, log }
    }

    /// Starts pods until `is_done`. Fails as soon as the operator panics or exits.
    async fn wait_for(&mut self, what: &str, kubelet: &mut Kubelet, is_done: impl Fn() -> bool) {
        let started = Instant::now();
        loop {
            let is_done = is_done();
            let log = std::fs::read_to_string(&self.log).unwrap();
            let panic = log.lines().find(|line| line.contains("panicked"));
            assert_eq!(panic, None, "while waiting for {what}");
            if is_done {
                return;
            }
            let exit = self.process.try_wait().unwrap();
            let tail: Vec<_> = log.lines().rev().take(30).collect();
            assert!(
                exit.is_none() && started.elapsed() < TIMEOUT,
                "waiting for {what}: {exit:?}\n{tail:#?}"
            );
            kubelet.start_pods().await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn peak_memory_kib(&self) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.process.id().unwrap()))
                .unwrap();
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap();
        peak.trim().trim_end_matches(" kB").parse().unwrap()
    }
}
