//! The demo's cluster as its user sees it: an address, a status, and processes to signal.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustix::process::Signal;
use standby_api::{NodeStatus, StandbyClusterStatus};
use standby_e2e_base::command::poll_until;
use standby_e2e_base::limits::FAILOVER_TIMEOUT;
use standby_testkit::{Interface, Relay};
use standby_workload::measurement::{Measurement, WRITES_AROUND, steps_after, timeline};
use standby_workload::{Load, now_us};
use tokio::sync::watch;

use crate::kubelet::{Kubelet, NODES};
use crate::operator::Operator;

/// Each fault's name in the report, its signal, and the option of `kill` that sends it.
const FAULTS: [(&str, Signal, &str); 2] = [
    ("primary-killed", Signal::KILL, "-9"),
    ("primary-stopped", Signal::STOP, "-STOP"),
];

/// A failover passes through several states within this time. Only the last is worth printing.
const SETTLE_TIME: Duration = Duration::from_millis(500);

pub struct Cluster {
    kubelet: Arc<Mutex<Kubelet>>,
    relay: Relay,
    status: watch::Receiver<StandbyClusterStatus>,
}

impl Cluster {
    /// Starts the relay. The nodes start once the returned operator runs.
    pub async fn start(interface: Interface) -> Result<(Self, Operator)> {
        let binary = std::env::current_exe()?.with_file_name("standby-node");
        let operator = Operator::new(interface, &binary)?;
        let seeds = operator.kubelet.lock().relay_seeds();
        let cluster = Self {
            kubelet: operator.kubelet.clone(),
            relay: Relay::start(&binary, &seeds, &[]).await?,
            status: operator.status.subscribe(),
        };
        Ok((cluster, operator))
    }

    /// The address for clients.
    pub fn address(&self) -> &str {
        self.relay.address()
    }

    pub fn log_tails(&self) -> String {
        self.kubelet.lock().log_tails()
    }

    async fn wait_for<T>(
        &self,
        what: &str,
        find: impl Fn(&StandbyClusterStatus) -> Option<T>,
    ) -> Result<T> {
        let found = poll_until(what, FAILOVER_TIMEOUT, async || {
            let status = self.status.borrow();
            find(&status).ok_or_else(|| self.describe(&status))
        });
        Ok(found.await?)
    }

    /// Waits until the cluster is Ready with all nodes, and prints their roles.
    pub async fn wait_until_healthy(&self) -> Result<()> {
        let roles = self.wait_for("a healthy cluster", |status| {
            let is_ready = status
                .conditions
                .iter()
                .any(|condition| condition.type_ == "Ready" && condition.status == "True");
            let healthy = status.nodes.iter().filter(|node| node.healthy);
            let roles: Vec<_> = healthy
                .map(|node| format!("{} {}", node.name, node.role.as_str()))
                .collect();
            (is_ready && roles.len() == NODES).then_some(roles)
        });
        show!("Ready: {}", roles.await?.join(", "));
        Ok(())
    }

    /// Kills the primary and stops its successor, `rounds` times, and measures each failover.
    pub async fn inject_faults(&self, load: &impl Load, rounds: u32) -> Result<Vec<Measurement>> {
        let mut failovers = Vec::new();
        for (fault, signal, option) in (0..rounds).flat_map(|_| FAULTS) {
            load.wait_for_acks(WRITES_AROUND).await?;
            let before = self.status.borrow().clone();
            let from = before.primary.context("the cluster has no primary")?;
            show!("\nkill {option} of the primary {from}");
            let fault_us = now_us();
            self.kubelet.lock().signal(&from, signal)?;
            let failover = self.wait_for("a failover", |status| {
                let last = status
                    .failovers
                    .iter()
                    .max_by_key(|failover| failover.epoch)?
                    .clone();
                (last.from == from && last.steps.synchronous_again_ms.is_some()).then_some(last)
            });
            let failover = failover.await?;
            load.wait_for_acks(WRITES_AROUND).await?;
            let measurement = Measurement {
                fault,
                fault_us,
                gap_ms: 0.0,
                gap_began_ms: 0,
                steps: steps_after(&failover, fault_us),
                from,
                to: failover.to,
            };
            let measurement = measurement.seen_by(fault, load)?;
            show!("{}", timeline(&measurement));
            if signal == Signal::STOP {
                self.kubelet
                    .lock()
                    .signal(&measurement.from, Signal::CONT)?;
            }
            self.wait_until_healthy().await?;
            failovers.push(measurement);
        }
        show!();
        Ok(failovers)
    }

    /// Prints a line whenever a role, a process or the phase changes.
    pub async fn print_changes(&self) -> Result<()> {
        let mut status = self.status.clone();
        let mut printed = String::new();
        loop {
            let line = self.describe(&status.borrow_and_update());
            if line != printed {
                show!("{line}");
                printed = line;
            }
            status.changed().await?;
            tokio::time::sleep(SETTLE_TIME).await;
        }
    }

    fn describe(&self, status: &StandbyClusterStatus) -> String {
        let node = |node: &NodeStatus| {
            let role = if node.healthy {
                node.role.as_str()
            } else {
                "unhealthy"
            };
            let pid = self.kubelet.lock().pid(&node.name);
            let pid = pid.map_or("no process".to_owned(), |pid| format!("PID {pid}"));
            format!("{} {role} ({pid})", node.name)
        };
        let nodes: Vec<_> = status.nodes.iter().map(node).collect();
        format!(
            "{}: {}",
            nodes.join(", "),
            status.phase.as_deref().unwrap_or_default()
        )
    }
}
