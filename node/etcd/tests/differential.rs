//! Runs the same random steps against a real etcd 3.7.5 and against Standby. Every response field,
//! error code and error message must match, except for the header's cluster ID, member ID and term,
//! server-chosen lease IDs, and remaining TTLs. Runs with an even seed have no such IDs, and also
//! compare `HashKV`.
//!
//! `STANDBY_DIFFERENTIAL_STEPS` sets the number of steps (default 4000) and
//! `STANDBY_DIFFERENTIAL_SEED` the first seed. A failing sequence is printed; save it as
//! `differential/regressions/NAME.jsonl` to replay it on every run.

mod auth;
mod client;
mod concurrency;
mod gateway;
mod generate;
mod json_channel;
mod op;
mod pair;
mod snapshots;
mod watch_stream;

use std::path::Path;

use generate::{Generator, STREAMS};
use json_channel::Transport;
use op::{Op, Put, Txn, TxnOp};
use pair::{Difference, Pair};
use standby_testkit::RealEtcd;

use crate::support::LocalServer;

const STEPS: u64 = 4_000;
/// The steps through the JSON gateway are the number of steps divided by this.
const JSON_STEPS_DIVISOR: u64 = 4;
/// Steps before both servers are recreated. Short sequences are easier to debug.
const STEPS_PER_RUN: u64 = 500;
/// Maximum number of steps between comparisons of the watches.
const SETTLE_EVERY: usize = 50;

fn number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{variable}={text} is not a number")),
        Err(_) => default,
    }
}

struct Servers {
    real: RealEtcd,
    ours: LocalServer,
    pair: Pair,
}

async fn empty_etcd() -> RealEtcd {
    RealEtcd::start_unsynced(|_, _| {})
        .await
        .expect("start etcd")
}

async fn fresh() -> Servers {
    fresh_over(Transport::Grpc).await
}

async fn fresh_over(transport: Transport) -> Servers {
    let ours = LocalServer::start().await;
    let real = empty_etcd().await;
    let pair = Pair::connect(&real.urls[0], &ours.url, transport, STREAMS).await;
    Servers { real, ours, pair }
}

impl Servers {
    /// Compares the watches, and the hashes if both stores have the same lease IDs.
    async fn settle(&mut self, has_same_leases: bool) -> Result<(), Difference> {
        self.pair.settle().await?;
        if has_same_leases {
            snapshots::compare_hashes(&self.real.urls[0], &self.ours.url).await?;
        }
        Ok(())
    }
}

fn fail(done: &[Op], what: &str, difference: &Difference) -> ! {
    let lines: Vec<String> = done.iter().map(Op::line).collect();
    panic!(
        "{what}: these {} steps\n{}\nend with\n{}",
        lines.len(),
        lines.join("\n"),
        difference.0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_steps_match_etcd() {
    run_random_steps(Transport::Grpc, number("STANDBY_DIFFERENTIAL_STEPS", STEPS)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_steps_over_json_match_etcd() {
    let steps = number("STANDBY_DIFFERENTIAL_STEPS", STEPS);
    run_random_steps(Transport::Json, steps.div_ceil(JSON_STEPS_DIVISOR)).await;
}

async fn run_random_steps(transport: Transport, steps: u64) {
    let seed = number("STANDBY_DIFFERENTIAL_SEED", 1);
    for seed in seed..seed + steps.div_ceil(STEPS_PER_RUN) {
        let mut servers = fresh_over(transport).await;
        let mut generator = Generator::new(seed);
        let mut done = Vec::new();
        let compares_hashes = seed.is_multiple_of(2);
        for _ in 0..steps.min(STEPS_PER_RUN) {
            let op = generator.next();
            if compares_hashes && snapshots::chooses_a_lease_id(&op) {
                continue;
            }
            done.push(op.clone());
            if let Err(difference) = servers.pair.step(&op).await {
                fail(&done, &format!("seed {seed}"), &difference);
            }
            if done.len().is_multiple_of(SETTLE_EVERY)
                && let Err(difference) = servers.settle(compares_hashes).await
            {
                fail(&done, &format!("seed {seed}"), &difference);
            }
            generator.revision = servers.pair.revision;
        }
        if let Err(difference) = servers.settle(compares_hashes).await {
            fail(&done, &format!("seed {seed}"), &difference);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_sequences_match_etcd() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("differential/regressions");
    let mut files: Vec<_> = std::fs::read_dir(dir)
        .expect("list the regressions directory")
        .map(|entry| entry.expect("read a directory entry").path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "jsonl")
        })
        .collect();
    files.sort();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("read a regression file");
        let mut servers = fresh().await;
        let mut done = Vec::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            let op: Op = serde_json::from_str(line).expect("each line is a step");
            done.push(op.clone());
            if let Err(difference) = servers.pair.step(&op).await {
                fail(&done, &file.display().to_string(), &difference);
            }
        }
        if let Err(difference) = servers.pair.settle().await {
            fail(&done, &file.display().to_string(), &difference);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_requests_match_etcd() {
    let mut servers = fresh().await;
    let put = |bytes: usize| Put {
        key: "large".to_owned(),
        value: "x".repeat(bytes),
        ..Put::default()
    };
    let mib = 1 << 20;
    for bytes in [
        mib,
        mib * 3 / 2 - 1_000,
        mib * 3 / 2 + 1_000,
        mib * 2 - 1_000,
    ] {
        let txn = Txn {
            success: vec![TxnOp::Put(put(bytes))],
            ..Txn::default()
        };
        for op in [Op::Put(put(bytes)), Op::Txn(txn)] {
            if let Err(difference) = servers.pair.step(&op).await {
                panic!("{bytes} bytes: {}", difference.0);
            }
        }
    }
}
