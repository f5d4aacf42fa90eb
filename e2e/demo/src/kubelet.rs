//! Stands in for the kubelet and the volumes: a pod is a process on loopback, and a PVC is a
//! temporary directory. Each node counts as being on a host of its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use standby_core::Micros;
use standby_operator_core::model::{Action, HostFacts, NodeFacts, PodFacts, PvcFacts};
use standby_operator_core::resources::pod::built_from;
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_testkit::{Certificates, Interface, NodeProcess};
use tempfile::TempDir;

/// The size of the cluster.
pub const NODES: usize = 3;

/// A node's process, and what Kubernetes would know about it.
pub struct Node {
    pub process: NodeProcess,
    pub facts: NodeFacts,
}

pub struct Kubelet {
    // Dropped first, so that the processes end before their files are removed.
    pub nodes: BTreeMap<String, Node>,
    pub certificates: Certificates,
    binary: PathBuf,
    _volumes: TempDir,
}

impl Kubelet {
    /// Reserves the ports and directories of the nodes.
    pub fn new(cluster: &ValidatedCluster, interface: Interface, binary: &Path) -> Result<Self> {
        let volumes = TempDir::with_prefix("standby-demo-")?;
        let certificates = Certificates::make()?;
        let mut nodes = BTreeMap::new();
        for serial in 1..=NODES {
            let name = format!("{}-{serial}", cluster.name);
            let mut process = NodeProcess::new(&name, volumes.path(), volumes.path(), &cluster.id)?
                .with_tls(certificates.for_node(&name)?, "disabled");
            process.set_interface(interface);
            nodes.insert(
                name,
                Node {
                    process,
                    facts: NodeFacts::default(),
                },
            );
        }
        Ok(Self {
            nodes,
            certificates,
            binary: binary.to_owned(),
            _volumes: volumes,
        })
    }

    /// The value of the relay's `--nodes`.
    pub fn relay_seeds(&self) -> String {
        let seed = |node: &Node| {
            node.process.client_address() + &node.process.probe_address().replace("127.0.0.1", "")
        };
        self.nodes.values().map(seed).collect::<Vec<_>>().join(",")
    }

    /// Executes one of the reconciler's background actions.
    pub fn execute(
        &mut self,
        action: &Action,
        cluster: &ValidatedCluster,
        now: Micros,
    ) -> Result<()> {
        let unsupported = || format!("the simulated Kubernetes cannot {action}");
        let name = action.node().with_context(unsupported)?;
        let Node { process, facts } = self.nodes.get_mut(name).with_context(unsupported)?;
        let uid = format!("{name}-{}", now.0);
        match action {
            Action::CreatePvc { .. } => {
                facts.pvc = Some(PvcFacts {
                    volume: Some(uid.clone()),
                    uid,
                    owned: !cluster.retains(),
                    topology_known: true,
                    requested_bytes: cluster.storage.size_bytes,
                    ..PvcFacts::default()
                });
            }
            Action::CreatePod { .. } => {
                facts.host = HostFacts::Ready;
                facts.pod = Some(PodFacts {
                    uid,
                    ip: Some("127.0.0.1".to_owned()),
                    host: Some(format!("host-of-{name}")),
                    built_from: Some(built_from(cluster)),
                    pinned_volume: facts.pvc.as_ref().and_then(|pvc| pvc.volume.clone()),
                    since: now,
                    ..PodFacts::default()
                });
                self.start_containers()?;
            }
            Action::DeletePod { .. } => {
                process.kill()?;
                facts.pod = None;
            }
            Action::LabelPod { role, .. } => {
                if let Some(pod) = &mut facts.pod {
                    pod.role_label = Some((*role).to_owned());
                }
            }
            _ => bail!(unsupported()),
        }
        Ok(())
    }

    /// Restarts the processes whose exit the previous call found, and looks for new exits.
    pub fn sync(&mut self) -> Result<()> {
        self.start_containers()?;
        for Node { process, facts } in self.nodes.values_mut() {
            if let Some(pod) = &mut facts.pod
                && !process.is_running()?
            {
                process.wait()?;
                pod.container.terminated = pod.container.running.take().into_iter().collect();
                (pod.container.exited, pod.ready) = (true, false);
            }
        }
        Ok(())
    }

    fn start_containers(&mut self) -> Result<()> {
        for Node { process, facts } in self.nodes.values_mut() {
            if let Some(pod) = &mut facts.pod
                && pod.container.running.is_none()
            {
                process.start(&self.binary)?;
                pod.container.running = process.pid().map(|pid| pid.to_string());
                (pod.container.exited, pod.ready) = (false, true);
            }
        }
        Ok(())
    }

    pub fn pid(&self, name: &str) -> Option<u32> {
        self.nodes.get(name)?.process.pid()
    }

    pub fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        let pid = self
            .pid(name)
            .and_then(|pid| Pid::from_raw(pid.cast_signed()));
        Ok(kill_process(
            pid.with_context(|| format!("{name} is not running"))?,
            signal,
        )?)
    }

    /// The end of every node's log.
    pub fn log_tails(&self) -> String {
        let tails = self
            .nodes
            .iter()
            .map(|(name, node)| format!("log of {name}:\n{}", node.process.log_tail()));
        tails.collect::<Vec<_>>().join("\n")
    }
}
