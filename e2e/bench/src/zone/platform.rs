//! Standby's side: a Kubernetes with an API server in each zone, two operators, one real cluster with
//! a client behind its relay, and the simulated clusters.

use std::fmt::Write as _;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::ResourceExt;
use kube::api::{Api, ListParams, PostParams};
use serde_json::json;
use standby_api::StandbyCluster;
use tokio::time::{interval, sleep, timeout};

use super::results::{Client, Platform, Results, Run, millis_between};
use super::{CLIENT, Case, HOSTED, Options};
use crate::control_plane::{Hosted, with_control_plane};
use crate::percentile;
use crate::simulation::{PodKey, Simulation};
use crate::stores::{RECOMMENDED_MILLICORES, SPARED, with_resources};
use standby_e2e::cargo::{self, Profile};
use standby_e2e::cluster::control_plane::Program;
use standby_e2e::cluster::host::Host;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::cluster::zonal::{ZonalCluster, previous};
use standby_e2e::cluster::{Cluster, network};
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, unthrottled_manifest};
use standby_e2e::error::{Error, Result};
use standby_e2e::failover::{WRITES_AROUND, switch_over_to};
use standby_e2e::faults::{self, FaultGuard};
use standby_e2e::kubernetes::is_ready;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::load::application::{Address, Application};
use standby_e2e::load::default_client::DefaultClient;
use standby_e2e::operator;
use standby_e2e::progress::Progress;
use standby_workload::{Load, now_us};

const OPERATORS: u8 = 2;
/// A relay on each host that has a kubelet.
const RELAY: &str = "  relay: {podTemplate: {spec: {nodeSelector: {kubernetes.io/os: linux}}}}\n";
/// How long real nodes take by default to report a silent peer.
const DETECTION: Duration = Duration::from_secs(1);
/// The interval between the writes that tell when the API is back.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between lists of all clusters, which load the API.
const STATUS_POLL: Duration = Duration::from_millis(500);
/// The API counts as idle after this long with at most [`IDLE_WRITES_MAX`] writes.
const IDLE_PERIOD: Duration = Duration::from_secs(3);
const IDLE_WRITES_MAX: u64 = 20;
/// A new leader applies every object again, which takes minutes on a small machine.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// What the runs share.
struct Setup<'a> {
    zonal: &'a ZonalCluster,
    db: Database<'a>,
    simulation: Simulation,
    progress: &'a Progress,
}

/// Measures the selected cases of Standby.
pub(super) async fn measure(
    options: &Options,
    number: u8,
    results: &mut Results,
    progress: &Progress,
) -> anyhow::Result<()> {
    let mut cases = vec![Case::ApiLeader, Case::Connections];
    cases.retain(|case| options.selects(*case));
    if cases.is_empty() {
        return Ok(());
    }
    // These are the packages of `bench operator`, so that both share one build.
    let packages = ["standby-operator", "standby-fleet"];
    cargo::compile(Profile::Release, &packages, &["standby-fleet"], progress).await?;
    let zonal = ZonalCluster::up(number, progress).await?;
    let setup = Setup::start(&zonal, crate::profile(options.fast), progress).await?;
    let mut runs = async |mut hosted: Option<&mut Hosted<'_>>| {
        let may_fail = |name: &_| !options.api_server || *name != SPARED;
        let mut zones = HOSTS.into_iter().filter(may_fail).cycle();
        let mut existing = 0;
        for count in options.clusters.iter().copied().map(usize::from) {
            let step = progress.counted(&format!("creating {count} simulated clusters"));
            setup
                .simulation
                .create(existing..count, simulated_manifest, &step)
                .await?;
            step.done();
            existing = count;
            for case in &cases {
                for zone in zones.by_ref().take(options.runs) {
                    let run = setup.lose_zone(
                        *case,
                        zonal.cluster.host(zone),
                        count,
                        hosted.as_deref_mut(),
                    );
                    results.add(Box::pin(run).await?, progress)?;
                }
            }
        }
        Ok(())
    };
    let all = async {
        if !options.api_server {
            return runs(None).await;
        }
        let application = Application::new(&setup.db).await?;
        let application = application.on_host(&zonal.cluster.host(SPARED).node());
        let endpoints = Address::Relay.endpoints(&setup.db).await?;
        let work = async |hosted: &mut Hosted<'_>| runs(Some(hosted)).await;
        with_control_plane(
            &zonal.cluster,
            (application, endpoints),
            HOSTED,
            progress,
            work,
        )
        .await
    };
    let all = async { Ok(Box::pin(all).await) };
    Box::pin(setup.simulation.beside(all)).await?
}

/// A cluster whose Services kube-proxy ignores, because its four copies would share this machine.
fn simulated_manifest(name: &str) -> String {
    let mut manifest = unthrottled_manifest(name) + "  services:\n";
    for service in ["readWrite", "readOnly", "read", "highAvailability"] {
        let labels = "{service.kubernetes.io/service-proxy-name: none}";
        // Writing to a `String` cannot fail.
        let _ = writeln!(manifest, "    {service}: {{labels: {labels}}}");
    }
    manifest
}

impl<'a> Setup<'a> {
    async fn start(
        zonal: &'a ZonalCluster,
        profile: Profile,
        progress: &'a Progress,
    ) -> Result<Self> {
        let cluster = &zonal.cluster;
        let Cluster {
            layout,
            programs,
            api,
        } = cluster;
        operator::install(cluster, OPERATORS, profile, progress).await?;
        let namespace = api.namespace("bench-zone").await?;
        let db = Database::apply(
            cluster,
            &namespace.name,
            &with_resources(
                &(unthrottled_manifest("db") + RELAY),
                RECOMMENDED_MILLICORES,
            ),
        )
        .await?;
        db.wait_for_relays().await?;

        // The scheduler and most controllers would act on the simulated hosts, pods and volumes.
        Program::Scheduler.kill(*layout).await?;
        Program::Controllers.kill(*layout).await?;
        let flags = [
            "--controllers=endpointslice-controller",
            "--leader-elect=false",
        ];
        Program::Controllers.start_with(*layout, programs, &flags.map(String::from))?;
        network::add_simulated_pods(*layout).await?;
        let fleet = Profile::Release.binary("standby-fleet");
        Ok(Self {
            simulation: Simulation::start(api.client.clone(), *layout, &fleet).await?,
            zonal,
            db,
            progress,
        })
    }

    async fn lose_zone(
        &self,
        case: Case,
        host: Host,
        clusters: usize,
        mut hosted: Option<&mut Hosted<'_>>,
    ) -> anyhow::Result<Run> {
        let cluster = self.db.cluster;
        self.prepare(case, host).await?;
        let leader = operator::operator_leader(cluster).await?;
        let lost_leading_operator = faults::host_of(cluster, &leader)?.name == host.name;
        let real_pods = self.pods_on(host).await?;
        let operators = operator::operator_pods(cluster).await?;
        let (pods, addresses): (Vec<PodKey>, Vec<_>) = self
            .simulation
            .kubelet
            .pods_in(host.name)?
            .into_iter()
            .unzip();
        let spared = cluster.host(previous(host.name)).node();
        let mut client = DefaultClient::start(&self.db, Address::Relay, &spared, CLIENT).await?;
        client.wait_for_acks(WRITES_AROUND).await?;

        let survivors = HOSTS
            .into_iter()
            .filter(|name| *name != host.name && clusters > 0);
        let silenced = survivors.map(|name| faults::silence_addresses(cluster, name, &addresses));
        let cut = operators.iter().filter(|_| case == Case::Connections);
        let cut = cut.map(|pod| faults::silence_api_connections(cluster, pod));
        let filters = try_join(try_join_all(silenced), try_join_all(cut));
        if let Some(hosted) = &mut hosted {
            hosted.begin().await?;
        }
        let fault_us = now_us();
        let link_down = network::set_link(cluster.layout, host.name, false);
        let (filters, ()): ((Vec<FaultGuard>, Vec<FaultGuard>), ()) =
            try_join(filters, link_down).await?;
        let report_peers = async {
            sleep(DETECTION).await;
            self.simulation.kubelet.kill(&pods).await?;
            self.wait_for_simulated_writes(fault_us).await
        };
        let (api_us, resumed_ms, ()) =
            tokio::try_join!(self.wait_for_api_write(), report_peers, host.power_off())?;
        client.wait_for_acks(WRITES_AROUND).await?;
        client.stop().await?;
        self.wait_for_statuses(&pods, &real_pods).await?;
        let statuses_ms = millis_between(fault_us, now_us());
        let api_server = super::outcome_of_silence(hosted).await?;

        let step = self.progress.counted("restoring the zone");
        drop(filters);
        self.zonal.power_on(host).await?;
        self.simulation.kubelet.restart(&pods).await?;
        self.wait_for_restarts(&real_pods).await?;
        self.simulation.wait_until_healthy(clusters, &step).await?;
        step.done();
        Ok(Run {
            case,
            zone: host.name.to_string(),
            client: Client::finish(client, &self.db.target().await?, fault_us).await?,
            api_server,
            platform: Some(Platform {
                clusters,
                lost_leading_operator,
                api_ms: millis_between(fault_us, api_us),
                interrupted: resumed_ms.len(),
                half_resumed_ms: percentile(&resumed_ms, 50),
                all_resumed_ms: percentile(&resumed_ms, 100),
                statuses_ms,
            }),
        })
    }

    /// Moves the real primary and the leader of the API's etcd, and waits until all is quiet.
    async fn prepare(&self, case: Case, host: Host) -> Result<()> {
        let db = &self.db;
        self.zonal.route_around(host.name);
        self.wait_for_idle_api().await?;
        let status = db.status().await?;
        for node in status.nodes {
            let is_there =
                faults::host_of(db.cluster, &db.pod(&node.name).await?)?.name == host.name;
            if is_there && status.primary.as_ref() != Some(&node.name) {
                switch_over_to(db, &node.name).await?;
            }
        }
        let etcd_leader = if case == Case::ApiLeader {
            host.name
        } else {
            previous(host.name)
        };
        self.zonal.move_etcd_leader(etcd_leader).await?;
        self.wait_for_idle_api().await
    }

    fn config_maps(&self) -> Api<ConfigMap> {
        self.db.cluster.api.objects(&self.db.namespace)
    }

    /// Writes a new object, and returns the revision of the API's etcd.
    async fn write_probe(&self) -> Result<u64> {
        let probe = serde_json::from_value(json!({"metadata": {"generateName": "probe-"}}))?;
        let written = self
            .config_maps()
            .create(&PostParams::default(), &probe)
            .await?;
        let revision = written
            .metadata
            .resource_version
            .and_then(|text| text.parse().ok());
        revision.ok_or_else(|| Error::Unexpected("the resource version is no number".to_owned()))
    }

    async fn wait_for_idle_api(&self) -> Result<()> {
        poll_until("the API to be idle", IDLE_TIMEOUT, async || {
            let before = self
                .write_probe()
                .await
                .map_err(|error| error.to_string())?;
            sleep(IDLE_PERIOD).await;
            let writes = self
                .write_probe()
                .await
                .map_err(|error| error.to_string())?
                - before;
            (writes <= IDLE_WRITES_MAX)
                .then_some(())
                .ok_or(format!("{writes} writes"))
        })
        .await
    }

    /// Returns when the API first accepts a write. The writes overlap, because one that has gone to
    /// the lost leader of its etcd waits for seconds.
    async fn wait_for_api_write(&self) -> Result<i64> {
        let mut ticks = interval(PROBE_INTERVAL);
        let mut writes = FuturesUnordered::new();
        let first = async {
            loop {
                tokio::select! {
                    _ = ticks.tick() => writes.push(self.write_probe()),
                    Some(written) = writes.next() => if written.is_ok() {
                        return now_us();
                    },
                }
            }
        };
        let accepted = timeout(FAILOVER_TIMEOUT, first).await;
        accepted.map_err(|_| Error::Unexpected("the API accepts no write".to_owned()))
    }

    /// Waits until all simulated clusters accept writes, and returns how long those that were
    /// interrupted took, in milliseconds since the fault.
    async fn wait_for_simulated_writes(&self, fault_us: i64) -> Result<Vec<f64>> {
        poll_until(
            "the simulated clusters to accept writes",
            IDLE_TIMEOUT,
            async || {
                let times = self.simulation.fleet.writable_since_us().await;
                let times = times.map_err(|error| error.to_string())?;
                let blocked = times.iter().filter(|since| since.is_none()).count();
                if blocked > 0 {
                    return Err(format!("{blocked} accept none"));
                }
                let resumed = times
                    .into_iter()
                    .flatten()
                    .filter(|since| *since > fault_us);
                Ok(resumed
                    .map(|since| millis_between(fault_us, since))
                    .collect())
            },
        )
        .await
    }

    /// Waits until no cluster's status gives a role to one of the lost pods.
    async fn wait_for_statuses(&self, simulated: &[PodKey], real: &[Pod]) -> Result<()> {
        let real = real
            .iter()
            .map(|pod| (pod.namespace().unwrap_or_default(), pod.name_any()));
        let lost: Vec<PodKey> = real.chain(simulated.iter().cloned()).collect();
        let is_outdated = |cluster: &&StandbyCluster| {
            let namespace = cluster.namespace().unwrap_or_default();
            (cluster.status.iter())
                .flat_map(|status| status.primary.iter().chain(&status.synchronous))
                .any(|node| lost.contains(&(namespace.clone(), node.clone())))
        };
        let clusters = Api::<StandbyCluster>::all(self.db.cluster.api.client.clone());
        poll_until("the statuses to follow", IDLE_TIMEOUT, async || {
            let listed = clusters.list(&ListParams::default()).await;
            let listed = listed.map_err(|error| error.to_string())?;
            let outdated = listed.iter().filter(is_outdated).count();
            if outdated == 0 {
                return Ok(());
            }
            sleep(STATUS_POLL).await;
            Err(format!("{outdated} are outdated"))
        })
        .await
    }

    async fn pods_on(&self, host: Host) -> Result<Vec<Pod>> {
        let pods: Api<Pod> = Api::all(self.db.cluster.api.client.clone());
        let on_host = ListParams::default().fields(&format!("spec.nodeName={}", host.node()));
        Ok(pods.list(&on_host).await?.items)
    }

    /// Waits until each of `pods` is ready in a new container. No controller marks them as lost.
    async fn wait_for_restarts(&self, pods: &[Pod]) -> Result<()> {
        let container = |pod: &Pod| {
            let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
            statuses.first()?.container_id.clone()
        };
        for old in pods {
            let namespace = old.metadata.namespace.as_deref().unwrap_or_default();
            let name = old.metadata.name.as_deref().unwrap_or_default();
            let check = |pod: &Pod| {
                let is_back = is_ready(pod) && container(pod) != container(old);
                is_back
                    .then_some(())
                    .ok_or_else(|| format!("{:?}", pod.status))
            };
            let api = &self.db.cluster.api;
            api.wait_for(
                &format!("{name} to restart"),
                (namespace, name),
                CLUSTER_READY_TIMEOUT,
                check,
            )
            .await?;
        }
        Ok(())
    }
}
