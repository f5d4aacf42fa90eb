//! The stores under the API server, and how each fault is injected into them.

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::OPERATORS;
use crate::members::Members;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::{HOSTS, HostName};
use standby_e2e::database::{Database, NODE_CONTAINER, RELAY, unthrottled_manifest};
use standby_e2e::failover::switch_over_to;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::application::{Address, Application};
use standby_e2e::{faults, operator};

/// The API server's host, which no fault takes down.
const SPARED: HostName = HOSTS[0];
/// The time that clients need to move to the new primary after a switchover.
const CLIENTS_MOVED: Duration = Duration::from_secs(6);

/// A store, and the address at which the API server reaches it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StoreName {
    /// Standby, through the relay on the API server's host.
    Relay,
    /// Standby, through NAME-ha.
    Ha,
    /// Three members of etcd.
    Etcd,
}

impl fmt::Display for StoreName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Relay => "Standby, relay",
            Self::Ha => "Standby, -ha",
            Self::Etcd => "etcd",
        })
    }
}

/// For etcd, the primary is the leader, and the standby and the replica are its two followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Fault {
    PrimaryHostSilent,
    StandbyHostSilent,
    ReplicaHostSilent,
    PrimaryKilled,
    RollingUpdate,
}

impl Fault {
    pub const ALL: [Self; 5] = [
        Self::PrimaryHostSilent,
        Self::StandbyHostSilent,
        Self::ReplicaHostSilent,
        Self::PrimaryKilled,
        Self::RollingUpdate,
    ];

    pub const fn silences_a_host(self) -> bool {
        !matches!(self, Self::PrimaryKilled | Self::RollingUpdate)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PrimaryHostSilent => "The host of the primary or leader goes silent",
            Self::StandbyHostSilent => "The host of the standby or a follower goes silent",
            Self::ReplicaHostSilent => "The host of the replica or the other follower goes silent",
            Self::PrimaryKilled => "The primary or leader is killed",
            Self::RollingUpdate => "Rolling update",
        })
    }
}

pub(super) trait Store {
    /// Where the API server runs, and its `--etcd-servers`.
    async fn application(&self) -> Result<(Application, Vec<String>)>;

    /// The processes whose CPU time and memory count.
    async fn processes(&self) -> Result<Vec<u32>>;

    /// Moves roles so that `fault` spares the API server.
    async fn prepare(&mut self, _fault: Fault) -> Result<()> {
        Ok(())
    }

    /// Injects `fault`. A rolling update is complete on return.
    async fn inject(&mut self, fault: Fault) -> Result<()>;

    /// Reverts the fault, and waits until every member is healthy.
    async fn heal(&mut self) -> Result<()>;
}

pub(super) struct StandbyStore<'a> {
    db: Database<'a>,
    address: Address,
    /// The pod that the last fault took down.
    victim: Option<Pod>,
}

impl<'a> StandbyStore<'a> {
    pub async fn create(cluster: &'a Cluster, namespace: &str, name: StoreName) -> Result<Self> {
        let (address, relay) = match name {
            StoreName::Relay => (Address::Relay, RELAY),
            StoreName::Ha | StoreName::Etcd => (Address::HighAvailability, ""),
        };
        let manifest = unthrottled_manifest("db") + relay;
        let mut manifest: serde_json::Value = serde_yaml::from_str(&manifest)?;
        manifest["spec"]["storage"]["size"] = "4Gi".into();
        let store = Self {
            db: Database::apply(cluster, namespace, &serde_yaml::to_string(&manifest)?).await?,
            address,
            victim: None,
        };
        store.wait_until_ready().await?;
        Ok(store)
    }

    async fn wait_until_ready(&self) -> Result<()> {
        operator::wait_for_operators(self.db.cluster, OPERATORS).await?;
        if self.address == Address::Relay {
            self.db.wait_for_relays().await?;
        }
        Ok(self.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?)
    }

    async fn victim_of(&self, fault: Fault) -> Result<Pod> {
        Ok(match fault {
            Fault::StandbyHostSilent => self.db.standby().await?,
            Fault::ReplicaHostSilent => self.db.replica().await?,
            _ => self.db.primary().await?,
        })
    }
}

impl Store for StandbyStore<'_> {
    async fn application(&self) -> Result<(Application, Vec<String>)> {
        let node = self.db.cluster.layout.node_name(SPARED);
        let application = Application::new(&self.db).await?.on_host(&node);
        Ok((application, self.address.endpoints(&self.db).await?))
    }

    /// The nodes, and the relays of all hosts.
    async fn processes(&self) -> Result<Vec<u32>> {
        let cluster = self.db.cluster;
        let mut processes = Vec::new();
        let pods = cluster.api.objects::<Pod>(&self.db.namespace);
        for pod in pods.list(&ListParams::default()).await? {
            for container in pod.spec.iter().flat_map(|spec| &spec.containers) {
                processes.extend(faults::container_processes(cluster, &pod, &container.name)?);
            }
        }
        Ok(processes.into_iter().map(i32::cast_unsigned).collect())
    }

    async fn prepare(&mut self, fault: Fault) -> Result<()> {
        let victim = self.victim_of(fault).await?;
        if !fault.silences_a_host() || faults::host_of(self.db.cluster, &victim)?.name != SPARED {
            return Ok(());
        }
        let next_primary = match fault {
            Fault::PrimaryHostSilent => self.db.standby().await?,
            _ => victim,
        };
        switch_over_to(&self.db, &next_primary.name_any()).await?;
        sleep(CLIENTS_MOVED).await;
        Ok(())
    }

    async fn inject(&mut self, fault: Fault) -> Result<()> {
        let cluster = self.db.cluster;
        let victim = self.victim_of(fault).await?;
        match fault {
            Fault::RollingUpdate => self.db.replace_every_pod().await?,
            Fault::PrimaryKilled => {
                let epoch = self.db.status().await?.epoch.unwrap_or(0);
                faults::kill_container(cluster, &victim, NODE_CONTAINER)?;
                self.db.wait_for_failover_after(epoch).await?;
            }
            _ => {
                let host = faults::host_of(cluster, &victim)?;
                anyhow::ensure!(host.name != SPARED, "the roles changed before the fault");
                host.power_off().await?;
            }
        }
        self.victim = Some(victim);
        Ok(())
    }

    async fn heal(&mut self) -> Result<()> {
        faults::heal(self.db.cluster).await?;
        if let Some(victim) = self.victim.take() {
            self.db.wait_until_healthy(&victim.name_any()).await?;
        }
        self.wait_until_ready().await
    }
}

impl Store for Members {
    async fn application(&self) -> Result<(Application, Vec<String>)> {
        Ok(Self::application(self)?)
    }

    async fn processes(&self) -> Result<Vec<u32>> {
        Ok(self
            .processes
            .iter()
            .filter_map(standby_e2e::etcd::Member::pid)
            .collect())
    }

    async fn inject(&mut self, fault: Fault) -> Result<()> {
        let leader = self.leader().await?;
        let [first_follower, second_follower] = [1, 2].map(|step| (leader + step) % HOSTS.len());
        match fault {
            Fault::PrimaryHostSilent => self.power_off(leader).await?,
            Fault::StandbyHostSilent => self.power_off(first_follower).await?,
            Fault::ReplicaHostSilent => self.power_off(second_follower).await?,
            Fault::PrimaryKilled => self.processes[leader].kill().await?,
            Fault::RollingUpdate => {
                for index in [first_follower, second_follower, leader] {
                    self.processes[index].stop().await?;
                    Self::heal(self).await?;
                }
            }
        }
        Ok(())
    }

    async fn heal(&mut self) -> Result<()> {
        Ok(Self::heal(self).await.map(drop)?)
    }
}
