//! The routine work of a cluster, as often as the product allows.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use standby_api::names::ANNOTATION_ROTATE_CA;
use tokio::time::{Instant, sleep_until};

use crate::database::Database;
use crate::error::{Error, Result};
use crate::interface::Interface;
use crate::plugin::Plugin;
use crate::prometheus::Prometheus;

const EVERY_MINUTE: &str = "* * * * *";
/// The time between two switchovers. It is no multiple of a minute, and drifts by 1 s in two rounds,
/// so that they meet the scheduled work at every stage.
const ROUND: Duration = Duration::from_millis(90_500);

/// Gives a production sample the shortest schedules and retentions that are valid.
pub(super) fn hurried(sample: &str) -> Result<String> {
    let mut manifest: Value = serde_yaml::from_str(sample)?;
    let spec = &mut manifest["spec"];
    spec["scrub"]["interval"] = json!("1m");
    spec["backup"]["archiveInterval"] = json!("1s");
    spec["backup"]["retention"] = json!("1h");
    spec["backup"]["base"]["schedule"] = json!(EVERY_MINUTE);
    spec["backup"]["verify"]["schedule"] = json!(EVERY_MINUTE);
    if spec["interface"] == "Zeo" {
        spec["zeo"]["pack"]["schedule"] = json!(EVERY_MINUTE);
        spec["zeo"]["pack"]["keepDays"] = json!(0);
    } else {
        spec["etcd"]["autoCompactionRetention"] = json!("1m");
    }
    Ok(serde_yaml::to_string(&manifest)?)
}

/// The work that has no schedule, and the evidence of the work that has.
pub(super) struct Routine<'a> {
    db: &'a Database<'a>,
    plugin: &'a Plugin,
    /// For each kind of work, the distinct traces that it has left.
    traces: RefCell<BTreeMap<&'static str, BTreeSet<String>>>,
}

impl<'a> Routine<'a> {
    pub(super) fn new(db: &'a Database<'a>, plugin: &'a Plugin) -> Self {
        Self {
            db,
            plugin,
            traces: RefCell::default(),
        }
    }

    /// Starts a rotation of the CA. Then, in each round, has the certificates reissued and moves the
    /// primary role to the next node.
    pub(super) async fn run(&self, duration: Duration) -> Result<()> {
        let Database {
            name, namespace, ..
        } = self.db;
        let rotate = format!("kubectl annotate secret {name}-ca {ANNOTATION_ROTATE_CA}=true");
        self.db.cluster.api.shell(namespace, &rotate).await?;
        let started = Instant::now();
        for round in (1..).take_while(|round| ROUND * *round < duration) {
            // A certificate is due only after months, but a new name has it reissued at once.
            let names = json!({"tls": {"extraNames": [format!("round-{round}.example.org")]}});
            self.db.patch_spec(&names).await?;
            sleep_until(started + ROUND * round).await;
            self.switch_over().await?;
            self.find_traces().await?;
        }
        sleep_until(started + duration).await;
        Ok(())
    }

    async fn switch_over(&self) -> Result<()> {
        let Database {
            name, namespace, ..
        } = self.db;
        let status = self.db.status().await?;
        let nodes = status.nodes.iter().map(|node| &node.name);
        let mut from_primary = nodes.clone().chain(nodes);
        from_primary.find(|node| Some(*node) == status.primary.as_ref());
        let next = from_primary.next();
        let next = next.ok_or_else(|| Error::Unexpected(format!("{name} has no primary")))?;
        let arguments = ["switchover", name, "--to", next, "--wait", "-n", namespace];
        self.plugin.text(&arguments).await?;
        self.note("switchovers", status.epoch.map(|epoch| epoch.to_string()));
        Ok(())
    }

    async fn find_traces(&self) -> Result<()> {
        let status = self.db.status().await?;
        let bases = status.backup.unwrap_or_default().bases;
        let verified = bases.iter().filter(|base| base.verified.is_some());
        self.note("verified backups", verified.map(|base| base.name.clone()));
        self.note("base backups", bases.into_iter().map(|base| base.name));
        let scrubs = status.scrubs.into_iter();
        let scrubs = scrubs.filter_map(|scrub| Some((scrub.name, scrub.last_clean_time?.0)));
        self.note("scrubs seen", scrubs.map(|scrub| format!("{scrub:?}")));
        let secrets = self.db.cluster.api.objects::<Secret>(&self.db.namespace);
        let secret = secrets.get(&format!("{}-1-tls", self.db.name)).await?;
        let certificate = secret.data.unwrap_or_default().remove("tls.crt");
        let certificate = certificate.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned());
        self.note("certificates of the first node", certificate);
        Ok(())
    }

    fn note(&self, work: &'static str, traces: impl IntoIterator<Item = String>) {
        let mut all = self.traces.borrow_mut();
        all.entry(work).or_default().extend(traces);
    }

    /// How often each kind of work has been done.
    pub(super) async fn counts(&self, prometheus: &Prometheus) -> Result<BTreeMap<String, u64>> {
        let name = &self.db.name;
        let (work, metric, over_nodes) = match self.db.interface {
            Interface::Etcd => ("compactions", "etcd_debugging_mvcc_compact_revision", "max"),
            Interface::Zeo => ("packs", "standby_zeo_last_pack_timestamp_seconds", "sum"),
        };
        let query = format!("{over_nodes}(changes({metric}{{cluster_name='{name}'}}[1y]))");
        let changes = prometheus.query(&query).await?.pop();
        let changes = changes.map_or(Ok(0), |sample| sample.value.1.parse())?;
        let traces = self.traces.borrow();
        let counts = traces.iter().map(|(work, all)| (*work, all.len() as u64));
        let counts = counts.chain([(work, changes)]);
        Ok(counts
            .map(|(work, count)| (format!("{name}: {work}"), count))
            .collect())
    }
}
