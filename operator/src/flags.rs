//! Command-line flags and environment variables.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_control::SERVICE_DELAY_MAX_MS;
use standby_core::Micros;
use standby_operator_core::election::LeaseTimes;
use standby_operator_core::spec::certificates::is_dns_name;
use standby_operator_core::spec::validate::{Settings, bytes};

const DEFAULT_DOMAIN: &str = "cluster.local";

/// Runs replicated storage clusters on Kubernetes: watches `StandbyCluster` resources, creates
/// their pods, and fails over when a primary fails.
#[derive(Clone, Debug, Parser)]
#[command(name = "standby-operator", version)]
pub struct Flags {
    /// Storage node image for clusters that do not specify one.
    #[arg(long, env = "STANDBY_NODE_IMAGE")]
    pub node_image: String,
    /// The only CPU architecture that the node image is built for. New pods with that image then
    /// select hosts by `kubernetes.io/arch`. Default: any host.
    #[arg(long, env = "STANDBY_NODE_ARCHITECTURE", value_parser = ["amd64", "arm64"])]
    pub node_architecture: Option<String>,
    /// CPU request of storage nodes whose spec has no `resources`; 0 for none. Applies to new pods.
    #[arg(long, env = "STANDBY_NODE_CPU_REQUEST", default_value = "100m", value_parser = quantity)]
    pub node_cpu_request: Quantity,
    /// Memory request of storage nodes whose spec has no `resources`; 0 for none. Applies to new pods.
    #[arg(long, env = "STANDBY_NODE_MEMORY_REQUEST", default_value = "128Mi", value_parser = quantity)]
    pub node_memory_request: Quantity,
    /// How many clusters may take a new node image at once, after one has tried it; 0 for any number.
    #[arg(long, env = "STANDBY_ROLLOUT_MAX_CONCURRENT", default_value_t = 5)]
    pub rollout_max_concurrent: usize,
    /// How long the first cluster, and each wave, must stay Ready with a new node image before others
    /// take it.
    #[arg(long, env = "STANDBY_ROLLOUT_SOAK", default_value = "5m", value_parser = duration)]
    pub rollout_soak: Micros,
    /// Even out the clusters' primaries over zones and hosts, with one switchover at a time.
    #[arg(long, env = "STANDBY_REBALANCE_PRIMARIES")]
    pub rebalance_primaries: bool,
    /// How many seconds more than usual a change to a Service may take to reach every host; at most
    /// 15. Nodes and relays that leave a Service keep serving that much longer. Applies to new pods.
    #[arg(long, env = "STANDBY_SERVICE_DELAY_SECONDS", default_value_t = 0,
          value_parser = clap::value_parser!(u64).range(..=SERVICE_DELAY_MAX_MS / 1_000))]
    pub service_delay_seconds: u64,
    /// DNS domain of the Kubernetes cluster, for the names in server certificates.
    #[arg(long, env = "STANDBY_CLUSTER_DOMAIN", default_value = DEFAULT_DOMAIN, value_parser = domain)]
    pub cluster_domain: String,
    /// Comma-separated namespaces to watch. Default: all.
    #[arg(long, env = "STANDBY_WATCH_NAMESPACES", value_delimiter = ',')]
    pub watch_namespaces: Vec<String>,
    /// Listen address for /healthz, /readyz and /metrics.
    #[arg(long, env = "STANDBY_LISTEN", default_value = "0.0.0.0:8080")]
    pub listen: SocketAddr,
    /// Log output format.
    #[arg(long, env = "STANDBY_LOG_FORMAT", default_value = "json")]
    pub log_format: LogFormat,
    /// Log filter, such as `info` or `standby_operator=debug`.
    #[arg(long, env = "STANDBY_LOG", default_value = "info")]
    pub log: String,
    /// Directory in which the highest recorded view of each cluster is kept across process
    /// restarts. It must not be restored together with the API server's store. Default: kept in
    /// memory only.
    #[arg(long, env = "STANDBY_MEMORY_DIR", value_name = "DIR")]
    pub memory_dir: Option<PathBuf>,
    /// The operator's own namespace, which holds the leader election lease.
    #[arg(long, env = "POD_NAMESPACE", default_value = "standby-system")]
    pub lease_namespace: String,
    /// Name of the leader election lease.
    #[arg(long, env = "STANDBY_LEASE_NAME", default_value = "standby-operator")]
    pub lease_name: String,
    /// This replica's identity in leader election. Must be unique among replicas.
    #[arg(long, env = "POD_NAME")]
    pub identity: String,
    /// The host (Kubernetes Node) that this replica runs on. If that host goes silent while this
    /// replica leads, another one takes over before the lease expires. Default: none does.
    #[arg(long, env = "STANDBY_HOST_NAME")]
    pub host_name: Option<String>,
    /// Milliseconds after which an unrenewed lease expires.
    #[arg(long, env = "STANDBY_LEASE_DURATION_MS", default_value_t = 3_000)]
    pub lease_duration_ms: u64,
    /// Milliseconds without a successful renewal after which the leader steps down.
    #[arg(long, env = "STANDBY_LEASE_RENEW_DEADLINE_MS", default_value_t = 2_200)]
    pub lease_renew_deadline_ms: u64,
    /// Milliseconds between the leader's renewals.
    #[arg(long, env = "STANDBY_LEASE_RENEW_EVERY_MS", default_value_t = 1_000)]
    pub lease_renew_every_ms: u64,
    /// Milliseconds between a non-leader's attempts to acquire the lease.
    #[arg(long, env = "STANDBY_LEASE_RETRY_EVERY_MS", default_value_t = 500)]
    pub lease_retry_every_ms: u64,
}

/// Log output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

fn quantity(text: &str) -> Result<Quantity, &'static str> {
    let quantity = Some(Quantity(text.to_owned())).filter(|quantity| bytes(quantity).is_some());
    quantity.ok_or("must be a quantity, such as 100m or 128Mi")
}

fn duration(text: &str) -> Result<Micros, &'static str> {
    let micros = standby_core::input::duration(text)?.as_micros();
    Ok(Micros(u64::try_from(micros).unwrap_or(u64::MAX)))
}

fn domain(text: &str) -> Result<String, &'static str> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let name = Some(name).filter(|name| is_dns_name(name));
    name.ok_or("must be a DNS name, such as cluster.local")
}

impl Flags {
    /// The settings that affect generated objects.
    #[must_use]
    pub fn settings(&self) -> Settings {
        let requests = [
            ("cpu".to_owned(), self.node_cpu_request.clone()),
            ("memory".to_owned(), self.node_memory_request.clone()),
        ];
        let requests = requests.into_iter();
        Settings {
            node_image: self.node_image.clone(),
            node_architecture: self.node_architecture.clone(),
            operator_namespace: self.lease_namespace.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_domain: Some(self.cluster_domain.clone())
                .filter(|domain| domain != DEFAULT_DOMAIN),
            default_requests: requests
                .filter(|(_, quantity)| bytes(quantity) != Some(0))
                .collect(),
            service_delay: Duration::from_secs(self.service_delay_seconds),
            rollout_max_concurrent: self.rollout_max_concurrent,
            rollout_soak: self.rollout_soak,
        }
    }

    /// The leader election timing.
    #[must_use]
    pub fn lease_times(&self) -> LeaseTimes {
        LeaseTimes {
            duration: Micros::from_millis(self.lease_duration_ms),
            renew_deadline: Micros::from_millis(self.lease_renew_deadline_ms),
            renew_every: Micros::from_millis(self.lease_renew_every_ms),
            retry_every: Micros::from_millis(self.lease_retry_every_ms),
        }
    }

    /// The namespaces to watch. Empty means all.
    #[must_use]
    pub fn namespaces(&self) -> Vec<String> {
        self.watch_namespaces
            .iter()
            .map(|name| name.trim().to_owned())
            .filter(|name| !name.is_empty())
            .collect()
    }
}

#[cfg(test)]
mod tests;
