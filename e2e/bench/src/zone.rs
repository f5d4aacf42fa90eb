//! `bench zone`: a zone goes silent, and takes along an API server, a member of its etcd, the primary
//! of one real cluster, and a node of each simulated cluster. The rival is three members of etcd, of
//! which the zone has the leader.

mod etcd_members;
mod platform;
mod results;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;

use self::results::Results;
use crate::control_plane::{Hosted, Outcome, Size};
use crate::save;
use standby_e2e::cluster::Cluster;
use standby_e2e::limits::DEFAULT_CLIENT_DEADLINE_MS;
use standby_e2e::load::default_client::Settings;
use standby_e2e::progress::Progress;

const CLIENT: Settings = Settings {
    deadline: Duration::from_millis(DEFAULT_CLIENT_DEADLINE_MS),
    observe: false,
};

/// The hosted control plane is small, because four API servers share the machine.
const HOSTED: Size = Size {
    nodes: 10,
    pods: 100,
    churn: 1,
};

/// What else the zone takes along.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Case {
    /// The rival's leader. The rival does not depend on Kubernetes.
    Etcd,
    /// The leader of the API's etcd, so that the API accepts no write until the next election.
    ApiLeader,
    /// Every connection that the operators have to the API, whose etcd keeps its leader.
    Connections,
}

/// The options of `bench zone`.
#[derive(clap::Args)]
pub struct Options {
    /// The numbers of simulated clusters to measure with, in ascending order (comma-separated).
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', default_value = "300", value_parser = clap::value_parser!(u16).range(..=1_000))]
    clusters: Vec<u16>,
    /// How many zones to lose in each case.
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Measure only these cases (comma-separated).
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_enum)]
    only: Vec<Case>,
    /// Also run a control plane on each store, with the clients of `bench control-plane`.
    #[arg(long)]
    api_server: bool,
    /// Use the quickly compiling images of the e2e tests instead of release builds.
    #[arg(long)]
    fast: bool,
}

impl Options {
    fn selects(&self, case: Case) -> bool {
        self.only.is_empty() || self.only.contains(&case)
    }
}

/// What the clients of the hosted control plane, if there is one, see while the zone is silent.
async fn outcome_of_silence(hosted: Option<&mut Hosted<'_>>) -> Result<Option<Outcome>> {
    let Some(hosted) = hosted else {
        return Ok(None);
    };
    hosted.outlast_silence().await?;
    hosted.outcome().await.map(Some)
}

/// Runs the benchmark on cluster `number`, which it replaces and finally removes. After an error the
/// results so far are saved, and the logs are left in place.
pub async fn run(options: &Options, number: u8, json: Option<&Path>) -> Result<()> {
    ensure!(
        options.clusters.is_sorted(),
        "--clusters: the numbers must be in ascending order"
    );
    let progress = Progress::new();
    let mut results = Results::default();
    let outcome = Box::pin(async {
        if options.selects(Case::Etcd) {
            etcd_members::measure(options, number, &mut results, &progress).await?;
        }
        platform::measure(options, number, &mut results, &progress).await
    })
    .await;
    for line in results.summary() {
        progress.println(&line);
    }
    save(&results, json)?;
    outcome?;
    Cluster::down(number).await?;
    let lost = results.lost_writes();
    ensure!(lost == 0, "{lost} acknowledged writes were lost");
    Ok(())
}
