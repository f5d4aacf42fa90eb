//! A stub operator for nodes that another program starts, as etcd's published tests do. It keeps a
//! primary and one synchronous standby while there are two nodes, and performs switchovers.
//!
//! It shares a directory with that program. It writes `NAME.flags` there, with one flag per line.
//! The program writes `NAME.member`, with the node's process ID and HA URL, and starts the node.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use standby_control::v1;
use standby_control::v1::order::Order;
use standby_core::{ClusterId, NodeId, View};
use tokio::time::sleep;

use crate::{Certificates, Polling, Session};

/// Timeout for a node to open its control port.
const START_TIMEOUT: Duration = Duration::from_secs(20);

const CLUSTER_ID: &str = "directed";
/// The first of the nodes' ports, apart from those of etcd's tests and below the ephemeral range.
const FIRST_PORT: usize = 32_100;
/// The ports of each node, by the names of their flags.
const PORTS: [&str; 4] = ["client", "peer", "control", "probe"];
/// Interval between decisions.
const STEP_MS: u64 = 25;

fn address(at: usize, port: &str) -> String {
    let offset = PORTS.iter().position(|name| *name == port);
    let port = FIRST_PORT + at * PORTS.len() + offset.expect("a known port");
    format!("127.0.0.1:{port}")
}

struct Member {
    id: NodeId,
    pid: String,
    addresses: v1::PeerAddress,
    session: Session,
}

impl Member {
    async fn connect(
        directory: &Path,
        at: usize,
        name: &str,
        certificates: &Certificates,
    ) -> anyhow::Result<Self> {
        let control = address(at, "control");
        let session = Polling::new(START_TIMEOUT, STEP_MS)
            .find("its control port", async || {
                let tls = certificates.operator()?;
                Ok(Session::connect(&control, name, Some(tls)).await.ok())
            })
            .await?;
        let written = fs::read_to_string(directory.join(format!("{name}.member")))?;
        let (pid, ha_url) = written.trim().split_once(' ').context("expected PID URL")?;
        let (scheme, _) = ha_url.split_once("://").context("expected a URL")?;
        let id = session.report().node.context("the report has no node ID")?;
        Ok(Self {
            id: id.try_into()?,
            pid: pid.to_owned(),
            addresses: v1::PeerAddress {
                name: name.to_owned(),
                peer: address(at, "peer"),
                client_url: format!("{scheme}://{}", address(at, "client")),
                ha_url: ha_url.to_owned(),
            },
            session,
        })
    }

    fn is_running(&self) -> bool {
        !self.session.is_closed()
    }
}

/// Directs the nodes `names` until all have exited. A node that exits does not join again.
pub async fn direct(directory: &Path, names: &[String]) -> anyhow::Result<()> {
    let certificates = Certificates::make()?;
    for (at, name) in names.iter().enumerate() {
        let tls_dir = certificates.for_node(name)?;
        let mut flags = vec![
            format!("--cluster-id={CLUSTER_ID}"),
            format!("--tls-dir={}", tls_dir.display()),
        ];
        flags.extend(PORTS.map(|port| format!("--{port}-listen={}", address(at, port))));
        // Renamed, so that the reader never sees a part.
        fs::write(directory.join("flags"), flags.join("\n"))?;
        fs::rename(
            directory.join("flags"),
            directory.join(format!("{name}.flags")),
        )?;
    }
    let mut members = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let connected = Member::connect(directory, at, name, &certificates).await;
        members.push(connected.with_context(|| format!("{name} did not start"))?);
    }
    let first = members.first().context("no node is named")?.id.clone();
    let mut director = Director {
        view: View::first(ClusterId(CLUSTER_ID.to_owned()), first),
        members,
    };
    let mut pushed = None;
    while director.members.iter().any(Member::is_running) {
        if let Some(next) = director.next_view().await? {
            director.view.check_successor(&next)?;
            director.view = next;
        }
        let push = director.push();
        let is_new = pushed.replace(push.clone()).as_ref() != Some(&push);
        for member in &director.members {
            if is_new {
                let command = Order::PushView(push.clone());
                member.session.send_command(command).await;
            } else if member.id == director.view.primary {
                member.session.ping().await;
            }
        }
        sleep(Duration::from_millis(STEP_MS)).await;
    }
    Ok(())
}

struct Director {
    view: View,
    members: Vec<Member>,
}

impl Director {
    fn running(&self) -> impl DoubleEndedIterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_running())
    }

    /// The running node that is, or is to become, the synchronous standby.
    fn standby(&self) -> Option<&Member> {
        let View {
            primary,
            synchronous,
            ..
        } = &self.view;
        let fits = |id| id != primary && (synchronous.is_empty() || synchronous.contains(id));
        self.running().rfind(|member| fits(&member.id))
    }

    async fn next_view(&self) -> anyhow::Result<Option<View>> {
        let view = &self.view;
        let Some(primary) = self.running().find(|member| member.id == view.primary) else {
            let complete = self
                .running()
                .find(|member| view.complete.contains(&member.id));
            return Ok(complete.map(|member| view.promote(member.id.clone())));
        };
        let report = primary.session.report();
        if report.view.as_ref().map(|view| view.epoch) != Some(view.epoch.0) {
            return Ok(None);
        }
        let Some(standby) = self.standby() else {
            if !view.synchronous.is_empty() {
                return Ok(Some(view.promote(primary.id.clone())));
            }
            if report.wants_handover {
                // The last node would wait ten seconds for a switchover.
                Command::new("kill")
                    .args(["-KILL", &primary.pid])
                    .status()?;
            }
            return Ok(None);
        };
        if view.synchronous.is_empty() {
            let id = Some(v1::NodeId::from(&standby.id));
            let is_complete = report
                .peers
                .iter()
                .any(|peer| peer.complete && peer.node == id);
            let standbys = BTreeSet::from([standby.id.clone()]);
            return Ok(is_complete.then(|| view.with_synchronous(standbys)));
        }
        if report.drained {
            return Ok(Some(view.promote(standby.id.clone())));
        }
        if report.wants_handover || !report.wants_switchover_to.is_empty() {
            let epoch = view.epoch.0;
            let command = Order::StepDown(v1::StepDown { epoch });
            primary.session.send_command(command).await;
        }
        Ok(None)
    }

    fn push(&self) -> v1::PushView {
        let pending = self.standby().filter(|_| self.view.synchronous.is_empty());
        let peers = self.members.iter().map(|member| member.addresses.clone());
        v1::PushView {
            view: Some((&self.view).into()),
            await_nodes: pending.iter().map(|member| (&member.id).into()).collect(),
            peers: peers.collect(),
            ..v1::PushView::default()
        }
    }
}
