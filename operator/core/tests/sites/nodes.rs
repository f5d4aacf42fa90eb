//! One site's pods, volumes and nodes. Replication within the site is instantaneous.

use std::collections::{BTreeMap, BTreeSet};

use standby_core::{Epoch, Index, Micros, NodeId, Position, View};
use standby_operator_core::model::{
    Action, FeedFailure, FeedReport, FeedState, HostFacts, NodeFacts, NodeReport, NodeRole, Peer,
    PodFacts, PvcFacts, SiteSubscriber, Stream, Subscription, Superseded,
};
use standby_operator_core::reconciler::{FeedConfig, NodeCommands};
use standby_operator_core::resources::pod::built_from;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::operator::Site;
use crate::support as fixtures;

/// A log entry: its epoch, and the number of the write unless it opens the epoch.
pub type Write = (Epoch, Option<usize>);

/// A volume, and the pod that runs on it.
pub struct Node {
    id: NodeId,
    pub log: Vec<Write>,
    pub view: Option<View>,
    config: FeedConfig,
    created_as_replica: bool,
    deleting: bool,
    pub pod: Option<Pod>,
}

#[derive(Default)]
pub struct Pod {
    uid: String,
    built_from: String,
    role: NodeRole,
    role_label: Option<String>,
    awaited: BTreeSet<NodeId>,
    pub feed: FeedReport,
}

impl Node {
    fn role(&self) -> NodeRole {
        self.pod
            .as_ref()
            .map_or(NodeRole::Unassigned, |pod| pod.role)
    }

    fn is_candidate(&self) -> bool {
        self.pod
            .as_ref()
            .is_some_and(|pod| pod.feed.subscription.is_none())
    }

    fn epoch(&self) -> Epoch {
        self.view.as_ref().map_or(Epoch(0), |view| view.epoch)
    }

    fn adopt(&mut self, view: &View) {
        let pod = self.pod.as_mut().expect("it runs");
        pod.awaited.clear();
        pod.role = match view.primary == self.id {
            true if view.run == pod.uid => NodeRole::Primary,
            true => NodeRole::Restarted,
            false => NodeRole::Follower,
        };
        if pod.role == NodeRole::Primary {
            self.log.push((view.epoch, None));
        }
        self.view = Some(view.clone());
    }

    /// Copies what `source` has beyond this log, as a subscriber of its feed.
    fn pull(&mut self, source: &Self) -> Result<(), FeedFailure> {
        if !source.log.starts_with(&self.log) {
            let is_behind = self.log.starts_with(&source.log);
            return Err(if is_behind {
                FeedFailure::Behind
            } else {
                FeedFailure::Diverged
            });
        }
        self.log.clone_from(&source.log);
        if source.epoch() > self.epoch() {
            self.view.clone_from(&source.view);
        }
        Ok(())
    }
}

impl Site {
    pub fn apply(&mut self, spec: &ValidatedCluster, action: &Action) {
        self.counter += 1;
        let name = action.node().unwrap_or_default();
        if let Action::CreatePvc { .. } = action {
            let node = Node {
                id: NodeId::new(name, format!("{:016x}", self.counter)),
                log: Vec::new(),
                view: None,
                config: FeedConfig::default(),
                created_as_replica: spec.for_node(name).never_promoted,
                deleting: false,
                pod: None,
            };
            self.nodes.insert(name.to_owned(), node);
        }
        let Some(node) = self.nodes.get_mut(name) else {
            return;
        };
        match action {
            Action::CreatePod { revision, .. } => {
                let spec = spec.for_node(name);
                let mut pod = Pod {
                    uid: format!("pod-{}", self.counter),
                    built_from: built_from(spec.at(*revision)),
                    ..Pod::default()
                };
                pod.feed.subscription = spec.never_promoted.then(Subscription::default);
                pod.role = match &node.view {
                    Some(view) if view.primary == node.id && !spec.never_promoted => {
                        NodeRole::Restarted
                    }
                    None if !spec.never_promoted => NodeRole::Unassigned,
                    _ => NodeRole::Follower,
                };
                node.pod = Some(pod);
            }
            Action::LabelPod { role, .. } => {
                if let Some(pod) = &mut node.pod {
                    pod.role_label = Some((*role).to_owned());
                }
            }
            Action::DeletePod { .. } => node.pod = None,
            Action::DeletePvc { .. } => node.deleting = true,
            _ => {}
        }
        if node.deleting && node.pod.is_none() {
            self.nodes.remove(name);
            self.deleted_volumes += 1;
        }
    }

    pub fn command(&mut self, commands: &NodeCommands) {
        for (name, node) in self.nodes.iter_mut().filter(|(_, it)| it.pod.is_some()) {
            node.config = commands.feed.get(name).cloned().unwrap_or_default();
            let Some(view) = commands.view_for(name) else {
                continue;
            };
            assert!(node.is_candidate(), "V12: {name} must not be pushed a view");
            if view.epoch > node.epoch() {
                node.adopt(view);
            }
            let pod = node.pod.as_mut().expect("it runs");
            pod.awaited.extend(commands.await_nodes.iter().cloned());
            if commands.for_node(name, ()).step_down.is_some() && pod.role == NodeRole::Primary {
                pod.role = NodeRole::SteppedDown;
            }
        }
    }

    fn primary(&self) -> Option<&Node> {
        let leads = |it: &&Node| matches!(it.role(), NodeRole::Primary | NodeRole::SteppedDown);
        self.nodes
            .values()
            .filter(leads)
            .max_by_key(|it| it.epoch())
    }

    /// Sends a write to the primary, and replicates its log. Returns the write if it is acknowledged.
    pub fn write(&mut self, number: usize) -> Option<Write> {
        let primary = self.primary()?;
        let view = primary.view.clone().expect("a primary has a view");
        let follows = |node: &Node| node.is_candidate() && node.epoch() == view.epoch;
        let accepts = primary.role() == NodeRole::Primary
            && view.can_acknowledge()
            && view
                .complete
                .iter()
                .all(|it| self.nodes.get(&it.name).is_some_and(follows));
        let write = accepts.then_some((view.epoch, Some(number)));
        let log: Vec<Write> = primary.log.iter().copied().chain(write).collect();
        for node in self.nodes.values_mut().filter(|node| follows(node)) {
            node.log.clone_from(&log);
        }
        write
    }

    pub fn clear_subscribers(&mut self) {
        let pods = self.nodes.values_mut().filter_map(|node| node.pod.as_mut());
        pods.for_each(|pod| pod.feed.sites.clear());
    }

    /// Lets each node connect to the other site, if that is reachable.
    pub fn dial(&mut self, other: Option<&mut Self>) {
        let site = self.name.to_owned();
        let has_primary = other.as_ref().and_then(|it| it.primary()).is_some();
        let mut source = other.and_then(|other| {
            let node = other.nodes.get_mut(other.feeders.first()?)?;
            node.pod.is_some().then_some(node)
        });
        for node in self.nodes.values_mut().filter(|node| node.pod.is_some()) {
            let admits = |it: &Node| it.config.sites.iter().any(|listed| listed.name == site);
            let outcome = match source.as_deref_mut() {
                Some(source) if !admits(source) => Err(FeedFailure::SiteNotListed),
                Some(source) if !node.config.upstream.is_empty() => node.pull(source).map(|()| {
                    let feed = &mut source.pod.as_mut().expect("it runs").feed;
                    feed.sites.push(SiteSubscriber {
                        site: site.clone(),
                        ..SiteSubscriber::default()
                    });
                }),
                Some(source) if !node.config.announce_to.is_empty() => {
                    let loss = node.view.as_ref().and_then(|view| view.loss);
                    let epoch = loss.map(|it| it.epoch).filter(|it| *it > source.epoch());
                    let feed = &mut source.pod.as_mut().expect("it runs").feed;
                    feed.superseded_by = epoch.map(|epoch| Superseded {
                        site: site.clone(),
                        epoch,
                    });
                    Ok(())
                }
                _ => Err(FeedFailure::Unreachable),
            };
            if let Some(feed) = node
                .pod
                .as_mut()
                .and_then(|it| it.feed.subscription.as_mut())
            {
                feed.failure = outcome.err();
                feed.attached = outcome.is_ok() && has_primary;
                feed.readable = !node.log.is_empty();
                feed.lag = if feed.attached {
                    Micros(0)
                } else {
                    feed.lag.plus(Micros::from_millis(2_500))
                };
                feed.state = outcome.map_or(FeedState::Connecting, |()| FeedState::Streaming);
            }
        }
    }

    pub fn facts(&self) -> BTreeMap<String, NodeFacts> {
        let facts = |(serial, (name, node)): (u32, (&String, &Node))| {
            let pod = node.pod.as_ref();
            let facts = NodeFacts {
                held: None,
                pod: pod.map(|pod| PodFacts {
                    uid: pod.uid.clone(),
                    built_from: Some(pod.built_from.clone()),
                    role_label: pod.role_label.clone(),
                    ..fixtures::pod(serial)
                }),
                pvc: Some(PvcFacts {
                    uid: node.id.to_string(),
                    deleting: node.deleting,
                    ..fixtures::pvc(serial)
                }),
                pvc_created_for_cluster: true,
                never_promoted: pod.map_or(node.created_as_replica, |_| !node.is_candidate()),
                host: HostFacts::Ready,
                stream: pod.map_or(Stream::None, |_| Stream::Alive),
                report: pod.map(|pod| self.report(node, pod)),
            };
            (name.clone(), facts)
        };
        (1..).zip(&self.nodes).map(facts).collect()
    }

    fn report(&self, node: &Node, pod: &Pod) -> NodeReport {
        let index = Index(node.log.len() as u64);
        let view = node.view.as_ref();
        let leads = matches!(pod.role, NodeRole::Primary | NodeRole::SteppedDown);
        let is_follower =
            |it: &&Node| leads && it.is_candidate() && it.id != node.id && it.view == node.view;
        let peer = |other: &Node| {
            let awaited = pod.awaited.contains(&other.id)
                || view.is_some_and(|view| view.synchronous.contains(&other.id));
            Peer {
                node: other.id.clone(),
                durable: index,
                awaited,
                complete: awaited && other.log == node.log,
                ..fixtures::peer(1)
            }
        };
        let mut report = NodeReport {
            at: self.now,
            pod_uid: pod.uid.clone(),
            node: node.id.clone(),
            run: pod.uid.clone(),
            role: pod.role,
            last: node
                .log
                .last()
                .map_or(Position::START, |it| Position::new(it.0, index)),
            durable: index,
            commit: index,
            applied: index,
            serving: pod.role == NodeRole::Primary && view.is_some_and(View::can_acknowledge),
            drained: pod.role == NodeRole::SteppedDown,
            peers: self.nodes.values().filter(is_follower).map(peer).collect(),
            link: (pod.role == NodeRole::Follower && node.is_candidate()).then(fixtures::up),
            feed: pod.feed.clone(),
            ..fixtures::report(1, view)
        };
        report.capabilities.features = vec!["feed".into()];
        report
    }

    /// Whether every node's log has all of `writes`.
    pub fn has(&self, writes: &[Write]) -> bool {
        let mut logs = self.nodes.values().map(|node| &node.log);
        self.nodes.len() == 3 && logs.all(|log| writes.iter().all(|it| log.contains(it)))
    }
}
