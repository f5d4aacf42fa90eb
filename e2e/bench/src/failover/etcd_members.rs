//! The cases of etcd: three members with default settings, on the hosts of a network like that of
//! the local Kubernetes.

use std::collections::BTreeMap;
use std::path::Path;

use standby_testkit::Certificates;
use tempfile::TempDir;

use super::Setup;
use super::cases::{Client, FailoverCase};
use super::results::{Requests, Results};
use standby_e2e::cluster::layout::{HOSTS, Layout};
use standby_e2e::cluster::{Cluster, network};
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result};
use standby_e2e::etcd::{self, Member};
use standby_e2e::failover::{Fault, Measurement, WRITES_AROUND};
use standby_e2e::limits::API_READY_TIMEOUT;
use standby_e2e::load::application::Application;
use standby_e2e::load::default_client::DefaultClient;
use standby_e2e::programs;
use standby_workload::{Load, Target, Tls, now_us};

/// Measures the selected cases of etcd, and removes its network.
pub(super) async fn measure(setup: &Setup<'_>, results: &mut Results) -> Result<()> {
    let cases = setup.selected(|client| client == Client::EtcdMembers);
    if cases.is_empty() {
        return Ok(());
    }
    let layout = Layout::new(setup.number).second();
    Cluster::down(layout.number()).await?;
    let outcome = Box::pin(async {
        let mut members = Members::start(setup, layout).await?;
        for case in cases {
            let run = async || members.fail_leader(setup, case, results).await;
            setup.repeat(case.name, run).await?;
        }
        Ok(())
    })
    .await;
    Cluster::down(layout.number()).await?;
    outcome
}

struct Members {
    layout: Layout,
    /// In the order of [`HOSTS`].
    processes: Vec<Member>,
    client_tls: Tls,
    _certificates: Certificates,
    _data: TempDir,
}

impl Members {
    async fn start(setup: &Setup<'_>, layout: Layout) -> Result<Self> {
        // Two TLS providers may be linked in, so one must be selected explicitly.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let programs = programs::build_etcd(&setup.progress)?;
        network::create(layout).await?;
        let failed = |error| Error::Unexpected(format!("cannot issue a certificate: {error:#}"));
        let certificates = Certificates::make().map_err(failed)?;
        let data = TempDir::new().map_err(Error::file("create", std::env::temp_dir()))?;
        let mut processes = Vec::new();
        for host in HOSTS {
            let tls = certificates.for_node(&layout.node_name(host));
            let tls = tls.map_err(failed)?;
            let mut member = etcd::on_host(&programs, data.path(), (layout, host), &tls);
            member.start()?;
            processes.push(member);
        }
        Ok(Self {
            layout,
            processes,
            client_tls: read_tls(&certificates.for_node("client").map_err(failed)?)?,
            _certificates: certificates,
            _data: data,
        })
    }

    fn name(&self, index: usize) -> String {
        self.layout.node_name(HOSTS[index])
    }

    fn target(&self, index: usize) -> Target {
        Target {
            endpoints: vec![self.processes[index].url.clone()],
            tls: Some(Tls {
                server_name: self.name(index),
                ..self.client_tls.clone()
            }),
        }
    }

    /// Waits until every member serves linearizable reads, and returns the leader's index.
    async fn leader(&self) -> Result<usize> {
        let find = async || {
            let mut leader = None;
            for index in 0..HOSTS.len() {
                let mut client = self.target(index).quick_client().await?;
                client.get("any", None).await?;
                let status = client.status().await?;
                if status.header().map(etcd_client::ResponseHeader::member_id)
                    == Some(status.leader())
                {
                    leader = Some(index);
                }
            }
            leader.ok_or_else(|| Error::Unexpected("there is no leader".to_owned()))
        };
        poll_until(
            "three healthy members of etcd",
            API_READY_TIMEOUT,
            async || find().await.map_err(|error| error.to_string()),
        )
        .await
    }

    async fn start_client(&self, setup: &Setup<'_>) -> Result<DefaultClient> {
        let layout = self.layout;
        let names = HOSTS.map(|host| (layout.node_name(host), layout.host_address(host)));
        let endpoints = HOSTS.map(|host| format!("https://{}:2379", layout.node_name(host)));
        let application = Application::with_names(&self.client_tls, &names)?;
        DefaultClient::start_as(application, &endpoints, setup.settings()).await
    }

    async fn fail_leader(
        &mut self,
        setup: &Setup<'_>,
        case: &FailoverCase,
        results: &mut Results,
    ) -> Result<()> {
        self.leader().await?;
        let mut client = self.start_client(setup).await?;
        client.wait_for_acks(WRITES_AROUND).await?;
        let leader = self.leader().await?;
        let fault_us = now_us();
        if case.fault == Fault::PrimaryHostGone {
            // Take the link down first: a host that loses power sends no TCP resets.
            network::set_link(self.layout, HOSTS[leader], false).await?;
        }
        self.processes[leader].kill().await?;
        // The client keeps sending every third request to a silent member, so do not wait for many.
        client.wait_for_acks(1).await?;
        client.stop().await?;

        network::set_link(self.layout, HOSTS[leader], true).await?;
        self.processes[leader].start()?;
        let successor = self.leader().await?;
        let measurement = Measurement {
            fault: case.name,
            fault_us,
            gap_ms: 0.0,
            gap_began_ms: 0,
            steps: BTreeMap::new(),
            from: self.name(leader),
            to: self.name(successor),
        };
        let measurement = measurement.seen_by(case.name, &client)?;
        let failed = client.failures(fault_us).len();
        let verdict = client.finish(&self.target(successor)).await?;
        results.add(measurement, Some(Requests::new(failed, &verdict)));
        Ok(())
    }
}

fn read_tls(directory: &Path) -> Result<Tls> {
    let read = |name| {
        let path = directory.join(name);
        std::fs::read_to_string(&path).map_err(Error::file("read", &path))
    };
    Ok(Tls {
        authority: read("ca.crt")?,
        certificate: read("tls.crt")?,
        key: read("tls.key")?,
        server_name: String::new(),
    })
}
