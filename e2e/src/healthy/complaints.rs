//! Collects what is reported to a cluster's administrator: alerts, Warning Events, and warnings in logs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Event;
use kube::ResourceExt;
use kube::api::ListParams;
use serde::Serialize;

use super::logs::{Level, PodLogs};
use crate::cluster::Cluster;
use crate::command::poll_until;
use crate::error::{Error, Result};
use crate::limits::API_READY_TIMEOUT;
use crate::operator::OPERATOR_NAMESPACE;
use crate::progress::Progress;
use crate::prometheus::Prometheus;

/// Shorter than the interval at which alerts are collected, so that none is missed.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);
/// The reporting component of the operator's Events.
const OPERATOR: &str = "standby-operator";

/// How often each complaint was made.
#[derive(Debug, Default, Serialize)]
pub struct Complaints {
    /// Alerts, the operator's warnings, and errors in any log. They fail the soak.
    pub forbidden: BTreeMap<String, u64>,
    /// The warnings of other processes, and of Kubernetes.
    pub tolerated: BTreeMap<String, u64>,
}

impl Complaints {
    /// Counts a complaint, and prints the details of the first of its kind.
    fn add(&mut self, is_forbidden: bool, kind: String, details: &str, progress: &Progress) {
        let (counts, verdict) = if is_forbidden {
            (&mut self.forbidden, "FAIL")
        } else {
            (&mut self.tolerated, "note")
        };
        if !counts.contains_key(&kind) {
            progress.println(&format!("{verdict} {kind}: {details}"));
        }
        *counts.entry(kind).or_default() += 1;
    }
}

pub(super) struct Listener<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
    logs: PodLogs,
    prometheus: Option<Prometheus>,
    seen_events: BTreeSet<Option<String>>,
    pub(super) complaints: Complaints,
}

impl<'a> Listener<'a> {
    /// Listens to the operator and to `namespace` from now on.
    pub(super) fn new(cluster: &'a Cluster, namespace: &'a str) -> Result<Self> {
        let mut logs = PodLogs::new(cluster.layout, &[namespace, OPERATOR_NAMESPACE]);
        logs.read()?;
        Ok(Self {
            cluster,
            namespace,
            logs,
            prometheus: None,
            seen_events: BTreeSet::new(),
            complaints: Complaints::default(),
        })
    }

    /// Starts scraping the pods that exist now.
    pub(super) async fn start_prometheus(&mut self) -> Result<()> {
        let started = Prometheus::start_with(self.cluster, self.namespace, SCRAPE_INTERVAL).await?;
        poll_until("Prometheus to start", API_READY_TIMEOUT, async || {
            started.query("up").await.map_err(|error| error.to_string())
        })
        .await?;
        self.prometheus = Some(started);
        Ok(())
    }

    pub(super) fn prometheus(&self) -> Result<&Prometheus> {
        let running = self.prometheus.as_ref();
        running.ok_or_else(|| Error::Unexpected("Prometheus is not running".to_owned()))
    }

    /// Adds the complaints since the last call.
    pub(super) async fn collect(&mut self, progress: &Progress) -> Result<()> {
        for line in self.logs.read()? {
            let is_forbidden = line.level == Level::Error || line.namespace == OPERATOR_NAMESPACE;
            let kind = format!("{} logged {:?}", line.container, line.message);
            self.complaints
                .add(is_forbidden, kind, &line.text, progress);
        }
        let events = self.cluster.api.objects::<Event>(self.namespace);
        let warnings = ListParams::default().fields("type=Warning");
        for event in events.list(&warnings).await? {
            if self.seen_events.insert(event.uid()) {
                let reporter = event.reporting_component.unwrap_or_default();
                let kind = format!("{reporter} reported {}", event.reason.unwrap_or_default());
                let details = format!("{:?}: {:?}", event.involved_object.name, event.message);
                self.complaints
                    .add(reporter == OPERATOR, kind, &details, progress);
            }
        }
        // A target that is not scraped would be silent for the wrong reason.
        let query = "ALERTS{alertstate='firing'} or max_over_time(up[1m]) == 0";
        for sample in self.prometheus()?.query(query).await? {
            let kind = match sample.metric.get("alertname") {
                Some(alert) => format!("{alert} fired"),
                None => "a pod was not scraped".to_owned(),
            };
            let details = format!("{:?}", sample.metric);
            self.complaints.add(true, kind, &details, progress);
        }
        Ok(())
    }
}
