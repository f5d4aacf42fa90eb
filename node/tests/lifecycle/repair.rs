//! Damages a node that has an intact peer, and requires that it is healed.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_control::v1::{Report, ScrubConfig, ScrubFinding};
use standby_testkit::{Interface, LoopbackCluster, NodeProcess};
use tokio::time::timeout;

use crate::damage::Damage;
use crate::database::Database;
use crate::history::Fault;
use crate::process::{pause, until};
use crate::world::{PROCESSES, World};

/// Maximum number of starts of a damaged node. It may exit once to quarantine its state, and again
/// to discard its volume.
pub const STARTS_MAX: usize = 4;
/// An error with this text has a procedure in the manual.
pub const REPAIR_ADVICE: &str = "`standby-node repair`";
/// Interval between checks that a silent node still runs.
const EXIT_POLL: Duration = Duration::from_millis(500);

/// A node that may exit at any time, because it is damaged.
pub struct DamagedNode<'a> {
    pub cluster: &'a mut LoopbackCluster,
    pub at: usize,
    pub log: PathBuf,
}

impl DamagedNode<'_> {
    /// Waits until a report satisfies `wanted`. Returns `None` once the node has exited.
    pub async fn wait(
        &mut self,
        what: &str,
        wanted: impl Fn(&Report) -> bool,
    ) -> Result<Option<Report>> {
        let cluster = &mut *self.cluster;
        let at = self.at;
        let mut last = None;
        // The outer `Some` ends the polling, and the inner `None` means that the node has exited.
        let found = until(what, async || {
            if !cluster.is_running(at)? {
                return Ok(Some(None));
            }
            // A node that restarts itself closes the session, and the operator then opens another.
            if !cluster.is_attached(at) {
                let _ = timeout(EXIT_POLL, cluster.attach(at)).await;
            }
            let report = timeout(EXIT_POLL, cluster.fresh_report(at)).await;
            last = report.ok().and_then(Result::ok);
            Ok(last.clone().filter(&wanted).map(Some))
        });
        let found = found.await;
        found.with_context(|| format!("its report is {last:?}"))
    }

    /// Returns the damaged files, or `None` once the node has exited.
    pub async fn scrub(&mut self) -> Result<Option<Vec<ScrubFinding>>> {
        let request = rand::random::<u64>().to_string();
        let config = ScrubConfig {
            requests: vec![request.clone()],
            bytes_per_second: u64::MAX,
            ..ScrubConfig::default()
        };
        self.cluster.configure_scrub(config).await?;
        let answered = |report: &Report| {
            report
                .scrub
                .iter()
                .any(|scrub| scrub.answered.contains(&request))
        };
        let report = self.wait("the scrub", answered).await?;
        Ok(report
            .and_then(|report| report.scrub)
            .map(|scrub| scrub.findings))
    }

    /// The last error of a node that has exited.
    pub fn exit_error(&mut self) -> Result<anyhow::Error> {
        let status = self.cluster.wait_for_exit(self.at)?;
        let log = std::fs::read(&self.log)?;
        let log = String::from_utf8_lossy(&log);
        let error = log.lines().rfind(|line| line.contains("ERROR"));
        let error = error.unwrap_or_default().to_owned();
        ensure!(status.code() == Some(1), "crashed with {status}: {error}");
        Ok(anyhow::Error::msg(error))
    }
}

/// The address at which any role serves reads.
pub fn read_address(node: &NodeProcess) -> String {
    match node.interface() {
        Interface::Etcd => node.client_address(),
        Interface::Zeo => node.read_only_address(),
    }
}

impl<D: Database> World<D> {
    fn damaged(&mut self, at: usize) -> DamagedNode<'_> {
        DamagedNode {
            log: self.shared.dir.join(format!("{}.log", PROCESSES[at])),
            cluster: &mut self.cluster,
            at,
        }
    }

    /// Damages a running or a killed node, and then does what the operator would.
    pub async fn damage_node(&mut self, rng: &mut StdRng) -> Result<()> {
        let at = self.after_primary(rng.random_range(0..self.shared.setup.nodes));
        let is_running = rng.random_bool(0.5);
        self.start_nodes().await?;
        let state = self.history().head;
        let commit = self.cluster.fresh_report(self.primary).await?.commit_index;
        self.cluster
            .wait(at, "all entries", |report| report.applied_index >= commit)
            .await?;
        self.history().begin(Fault::Outage);
        self.history().begin(Fault::Damage);
        if !is_running {
            self.kill(at)?;
        }
        let damage = Damage::inflict(self.cluster.node(at).data_dir(), rng)?;
        let detail = format!("node-{at}, running: {is_running}, {damage}");
        self.history()
            .note(format!("Damaged {:?}", damage.part), &detail);
        if is_running {
            self.request_base().await?;
            pause(rng.random_range(0..600)).await;
            self.read_damaged(at, state).await.context(detail.clone())?;
            if self.damaged(at).scrub().await?.is_none() {
                self.explain_exit(at)?;
            }
            // Only a start reads every file.
            self.kill(at)?;
        }
        if at == self.primary {
            self.primary = self.after_primary(1);
        }
        self.cluster.promote(self.primary, true).await?;
        self.cluster.go_alone(self.primary).await?;
        self.cluster.wait_serving(self.primary).await?;
        self.shared
            .address
            .replace(self.cluster.node(self.primary).client_address());
        self.restart_until_whole(at, state).await.context(detail)?;
        self.history().end(Fault::Damage);
        self.recover(self.primary).await
    }

    /// Returns whether the node served everything. What it serves must be right.
    async fn read_damaged(&mut self, at: usize, state: usize) -> Result<bool> {
        let shared = Rc::clone(&self.shared);
        let address = read_address(self.cluster.node(at));
        let faults = [Fault::Damage, Fault::Outage, Fault::Pack];
        let mark = self.history().states[state].mark;
        let read = shared.read_intact(&address, state, Some(mark), &faults);
        let read = read.await;
        // A pack may have removed that state meanwhile.
        if self.history().kept_from > mark {
            return Ok(true);
        }
        Ok(read?.is_empty())
    }

    fn explain_exit(&mut self, at: usize) -> Result<anyhow::Error> {
        let error = self.damaged(at).exit_error()?;
        self.history().explain("Node", &error, &[Fault::Damage])?;
        Ok(error)
    }

    /// Restarts the node until it is whole. The node is rebuilt only where the operator or the manual
    /// would do that: after a finding of the scrub, or if its error advises a salvage.
    async fn restart_until_whole(&mut self, at: usize, state: usize) -> Result<()> {
        let commit = self.cluster.fresh_report(self.primary).await?.commit_index;
        let mut is_replaced = false;
        for _ in 0..STARTS_MAX {
            self.cluster.launch(at)?;
            let caught_up =
                |report: &Report| report.applied_index >= commit && report.doubt.is_empty();
            let mut findings = None;
            if self
                .damaged(at)
                .wait("the node to catch up", caught_up)
                .await?
                .is_some()
            {
                let is_whole = self.read_damaged(at, state).await?;
                findings = self.damaged(at).scrub().await?;
                if findings.as_ref().is_some_and(Vec::is_empty) {
                    ensure!(is_whole, "a read failed, but the scrub finds nothing");
                    return Ok(());
                }
            }
            let cause = if let Some(findings) = findings {
                format!("{findings:?}")
            } else {
                let error = self.explain_exit(at)?.to_string();
                if !error.contains(REPAIR_ADVICE) {
                    continue;
                }
                error
            };
            ensure!(!is_replaced, "the new volume is damaged too: {cause}");
            self.history().note("Replaced the volume", cause);
            self.kill(at)?;
            std::fs::remove_dir_all(self.cluster.node(at).data_dir())?;
            is_replaced = true;
        }
        bail!("the node exited in each of {STARTS_MAX} starts")
    }
}
