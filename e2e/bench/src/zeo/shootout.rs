//! Stock Python clients add, update and read objects: through the relay on three nodes with mutual TLS,
//! on `runzeo`, and through `RelStorage` on a primary with a synchronous standby. The rivals have no TLS.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster};
use standby_venv::Venv;

use super::Setup;
use super::postgres::Postgres;
use super::servers::{self, ServerProcess};
use crate::generator::Generator;
use crate::processes::GroupMeter;
use crate::rounds::{Report, Round, Rounds, STANDBY, rotating};

#[derive(Serialize)]
pub struct Figures {
    /// By the suffix of their names.
    ratios: BTreeMap<String, f64>,
    /// Rates and CPU times are per object, and latencies per transaction.
    rounds: Rounds,
}

/// The output of `shootout.py`.
#[derive(Deserialize)]
struct Output {
    #[serde(flatten)]
    report: Report,
    objects: u32,
}

pub async fn measure(setup: &Setup<'_>, load: &str) -> Result<Figures> {
    let options = setup.options;
    let venv = if options.uvloop {
        Venv::relstorage_with_uvloop()?
    } else {
        Venv::relstorage()?
    };
    let spec = ClusterSpec {
        interface: Interface::Zeo,
        nodes: 3,
        parent: Some(&setup.directory),
        client_tls: &["mutual"; 3],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(&setup.node, spec).await?;
    let relay = cluster.start_relay(&[]).await?;
    let tls = setup.directory.join("tls");
    let certificates = cluster.certificates().context("no CA")?;
    certificates.for_peer("client", &tls)?;
    let nodes = (0..3).filter_map(|at| cluster.node(at).pid());
    let pids: Vec<u32> = nodes.chain([relay.pid()?]).collect();
    setup
        .progress
        .println(&format!("  PIDs, the primary's first: {pids:?}"));
    let url = format!("zeo://{}{}", relay.address(), tls.display());
    let mut systems = vec![(STANDBY, url, pids)];
    let (stock, postgres);
    if !options.standby_only {
        stock = ServerProcess::stock(&setup.directory).await?;
        systems.push((
            "runzeo",
            format!("zeo://{}", stock.database.address),
            vec![stock.pid()],
        ));
        postgres = Postgres::start(&setup.directory).await?;
        systems.push(("relstorage", postgres.dsn.clone(), postgres.pids()));
    }
    let mut rounds = Rounds::default();
    for (system, url, pids) in rotating(&systems, options.rounds as usize) {
        let mut python = servers::python_in(&venv, "shootout.py");
        let numbers = [
            options.clients.into(),
            options.objects.into(),
            options.seconds,
        ];
        python
            .args([url, load])
            .args(numbers.map(|number| number.to_string()));
        let mut generator = Generator::start(python).await?;
        let clients = GroupMeter::begin(&[generator.pid], true)?;
        let servers = GroupMeter::begin(pids, true)?;
        let Output { report, objects } = generator.ask().await?;
        let servers = servers.end()?;
        let clients = clients.end()?;
        rounds.push(
            system,
            Round::new(report, objects, servers, clients.user + clients.system),
        );
    }
    let mut ratios = BTreeMap::new();
    for (rival, infix) in [("runzeo", ""), ("relstorage", "-relstorage")] {
        let named = |(suffix, ratio)| (format!("{infix}{suffix}"), ratio);
        ratios.extend(rounds.ratios(rival).into_iter().map(named));
    }
    Ok(Figures { ratios, rounds })
}
