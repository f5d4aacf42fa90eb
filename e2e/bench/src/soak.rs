//! `soak`: injects random faults round after round. Each round uses a fresh cluster, has its
//! history checked, and must end Ready without manual intervention.
//!
//! The rounds take turns between the e2e tests' load, which uses TLS and also reads from each node,
//! and the mixes of etcd's robustness tests, on the HA ports and on a relay's member ports.

pub mod healthy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use standby_e2e::cluster::layout::HOSTS;

use crate::save;
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::Cluster;
use standby_e2e::database::{Database, MEMBER_RELAY, manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::faults::catalog::{ALL, FaultKind};
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, SOAK_ROUND_TIMEOUT};
use standby_e2e::load::checked::{CheckedWorkload, Outcome};
use standby_e2e::load::etcd::robustness::{MIXES, RobustnessLoad, plaintext_manifest};
use standby_e2e::operator;
use standby_e2e::progress::Progress;

/// Options of `soak`.
pub struct Options {
    /// The number of the local Kubernetes.
    pub number: u8,
    /// The duration in minutes.
    pub minutes: u64,
    /// Seeds the choice of faults. Timing is not reproducible.
    pub seed: u64,
    /// Where to write the results as JSON.
    pub json: Option<PathBuf>,
}

/// The JSON output.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    seed: u64,
    minutes: f64,
    rounds: usize,
    /// The rounds that ended with a verdict, by their load.
    verdicts: BTreeMap<String, usize>,
    faults: BTreeMap<&'static str, usize>,
    /// Faults that were drawn but had no target.
    faults_not_done: usize,
    /// The longest write gap per kind of fault, in milliseconds.
    longest_gap_ms: BTreeMap<&'static str, f64>,
    failovers: usize,
    acknowledged: usize,
    in_doubt: usize,
    reads: usize,
    watch_events: usize,
    /// Rounds whose history shows a lost write, a stale read, or a duplicated or missed event.
    violations: usize,
    /// Rounds that did not become Ready again by themselves, or that ended without a verdict.
    stuck: usize,
    problems: Vec<String>,
}

/// The load of a round.
#[derive(Clone, Copy)]
enum Traffic {
    /// One of etcd's mixes, on the HA ports.
    Mix(&'static str),
    /// One of etcd's mixes, on the member ports of one host's relay.
    MixOnMemberPorts(&'static str),
    /// The e2e tests' load.
    Checked,
}

impl Traffic {
    const ALL: [Self; 5] = [
        Self::MixOnMemberPorts(MIXES[0]),
        Self::Mix(MIXES[0]),
        Self::MixOnMemberPorts(MIXES[1]),
        Self::Mix(MIXES[1]),
        Self::Checked,
    ];

    /// The name in the results.
    fn name(self) -> String {
        match self {
            Self::Mix(mix) => mix.to_owned(),
            Self::MixOnMemberPorts(mix) => format!("{mix}OnMemberPorts"),
            Self::Checked => "CheckedLoad".to_owned(),
        }
    }
}

/// The number of faults injected into each cluster.
const FAULTS_PER_ROUND: usize = 4;
/// The maximum duration of a fault.
const FAULT_DURATION_MAX: Duration = Duration::from_secs(8);
/// The probability that the next fault overlaps the current one.
const OVERLAP_PROBABILITY: f64 = 0.3;

/// Runs the soak test.
pub async fn run(options: &Options) -> Result<()> {
    let progress = Progress::new();
    let cluster = Cluster::attach_or_up(options.number, &progress).await?;
    operator::install(&cluster, 2, Profile::Fast, &progress).await?;
    let mut random = StdRng::seed_from_u64(options.seed);
    let started = Instant::now();
    let end = started + Duration::from_secs(options.minutes * 60);
    let mut results = Results {
        seed: options.seed,
        ..Results::default()
    };
    let mut namespaces = Vec::new();
    while Instant::now() < end {
        results.rounds += 1;
        let name = format!("soak-{}", results.rounds);
        let namespace = cluster.api.namespace(&name).await?;
        let outcome = Box::pin(round(&cluster, &name, &mut random, &mut results));
        let outcome = tokio::time::timeout(SOAK_ROUND_TIMEOUT, outcome).await;
        let timed_out = |_| Err(Error::Unexpected("the round timed out".into()));
        if let Err(error) = outcome.unwrap_or_else(timed_out) {
            results.stuck += 1;
            progress.println(&cluster.api.diagnostics(&name).await);
            results.problems.push(format!("{name}: {error}"));
        }
        faults::heal(&cluster).await?;
        operator::scale_operator(&cluster, 2).await?;
        // Kubernetes may take minutes to notice that a namespace is empty, so no round waits for that.
        namespace.delete().await?;
        namespaces.push(namespace);
        results.minutes = started.elapsed().as_secs_f64() / 60.0;
        report(&progress, &results, options.json.as_deref())?;
    }
    ensure(results.violations == 0 && results.stuck == 0, || {
        results.problems.join("\n")
    })?;
    for namespace in namespaces {
        namespace.remove().await?;
    }
    Ok(())
}

fn report(progress: &Progress, results: &Results, json: Option<&Path>) -> Result<()> {
    progress.println(&format!(
        "{:.0} min, {} rounds, {} faults, {} failovers, {} acknowledged, {} violations, {} stuck",
        results.minutes,
        results.rounds,
        results.faults.values().sum::<usize>(),
        results.failovers,
        results.acknowledged,
        results.violations,
        results.stuck,
    ));
    save(results, json)
}

async fn round(
    cluster: &Cluster,
    name: &str,
    random: &mut StdRng,
    results: &mut Results,
) -> Result<()> {
    let traffic = Traffic::ALL[(results.rounds - 1) % Traffic::ALL.len()];
    let mut fixture = start(cluster, name, traffic).await?;
    let mut guards = Vec::new();
    for number in 0..FAULTS_PER_ROUND {
        let kind = *ALL.choose(random).expect("the catalog is not empty");
        eprintln!("       {name}: {}", kind.name());
        fixture.mark_fault();
        let injected = match kind.inject(&fixture.db).await {
            Ok(faults) => {
                guards.extend(faults);
                *results.faults.entry(kind.name()).or_default() += 1;
                tokio::time::sleep(random.random_range(Duration::ZERO..FAULT_DURATION_MAX)).await;
                true
            }
            // After an earlier fault, the target role may be vacant or the API server down.
            Err(error) if number > 0 => {
                eprintln!("       {} could not be injected: {error}", kind.name());
                results.faults_not_done += 1;
                false
            }
            Err(error) => return Err(error),
        };
        if random.random_bool(OVERLAP_PROBABILITY) && number + 1 < FAULTS_PER_ROUND {
            continue;
        }
        guards.clear();
        faults::heal(cluster).await?;
        fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        fixture.load.wait_for_acks(1).await?;
        if injected {
            record_gap(&fixture, kind, results);
        }
    }
    results.failovers += fixture.db.status().await?.failovers.len();
    fixture.recover().await?;
    let outcome = fixture.load.check(name).await?;
    let load = traffic.name();
    eprintln!("       {load}: {}", outcome.summary);
    *results.verdicts.entry(load).or_default() += 1;
    add(results, name, &outcome);
    Ok(())
}

/// Creates a cluster under `traffic`.
async fn start<'a>(cluster: &'a Cluster, name: &str, traffic: Traffic) -> Result<Fixture<'a>> {
    let (load, db) = match traffic {
        Traffic::Checked => return Fixture::start(cluster, name, &manifest("db")).await,
        Traffic::Mix(mix) => {
            let db = Database::apply(cluster, name, &plaintext_manifest("db")).await?;
            (RobustnessLoad::start(&db, mix).await?, db)
        }
        Traffic::MixOnMemberPorts(mix) => {
            let manifest = plaintext_manifest("db") + MEMBER_RELAY;
            let db = Database::apply(cluster, name, &manifest).await?;
            db.wait_for_relays().await?;
            let host = cluster.host(HOSTS[0]);
            (RobustnessLoad::on_member_ports(&db, mix, host).await?, db)
        }
    };
    let load: Box<dyn CheckedWorkload> = Box::new(load);
    Fixture::with_load(db, load).await
}

fn record_gap(fixture: &Fixture<'_>, kind: FaultKind, results: &mut Results) {
    let gap = fixture.load.longest_gap(fixture.fault_us());
    let gap_ms = gap.map_or(0.0, |gap| gap.millis());
    let longest = results.longest_gap_ms.entry(kind.name()).or_default();
    *longest = longest.max(gap_ms);
}

fn add(results: &mut Results, name: &str, outcome: &Outcome) {
    results.acknowledged += outcome.acknowledged;
    results.in_doubt += outcome.in_doubt;
    results.reads += outcome.reads;
    results.watch_events += outcome.watch_events;
    if !outcome.problems.is_empty() {
        results.violations += 1;
        let problems = outcome.problems.join("; ");
        results.problems.push(format!("{name}: {problems}"));
    }
}
