//! A healthy cluster with the replica group `eu`: three nodes that never take over.

use standby_core::detect::Loss;
use standby_core::{Micros, NodeId};
use standby_operator_core::model::{
    FeedState, GroupFacts, GroupName, HostFacts, NodeFacts, NodeReport, NodeRole, Observation,
    PodFacts, Stream, Subscription,
};

use super::fixtures::{healthy_view, observed, pod, pvc, report};

/// The stream of a node that does not answer.
pub const SILENT: Stream = Stream::Lost(Loss::Silent {
    silence: Micros::from_millis(5_000),
    phi: 20.0,
});

fn group_facts(observation: &Observation, instances: u32) -> GroupFacts {
    GroupFacts {
        name: GroupName::Named("eu".into()),
        never_promoted: true,
        members: (1..=instances).map(|n| format!("db-eu-{n}")).collect(),
        desired: observation.cluster.desired.clone(),
    }
}

/// The feed of a node that is caught up.
pub fn streaming() -> Subscription {
    Subscription {
        state: FeedState::Streaming,
        source: "db-3".into(),
        lag: Micros::from_millis(200),
        attached: true,
        readable: true,
        ..Subscription::default()
    }
}

fn member(serial: u32) -> NodeFacts {
    let mut report = report(10 + serial, Some(&healthy_view()));
    report.node = NodeId::new(format!("db-eu-{serial}"), format!("{serial:016x}"));
    report.role = NodeRole::Follower;
    report.feed.subscription = Some(streaming());
    NodeFacts {
        held: None,
        pod: Some(PodFacts {
            role_label: Some("replica".into()),
            ..pod(10 + serial)
        }),
        pvc: Some(pvc(10 + serial)),
        pvc_created_for_cluster: true,
        never_promoted: true,
        host: HostFacts::Ready,
        stream: Stream::Alive,
        report: Some(report),
    }
}

pub fn observed_with_group() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.groups = vec![group_facts(&observation, 3)];
    for serial in 1..=3 {
        let name = format!("db-eu-{serial}");
        observation.nodes.insert(name, member(serial));
    }
    observation.with_replicas_apart()
}

/// Shortcuts for changing the members of the group.
pub trait GroupExt {
    fn member(&mut self, serial: u32) -> &mut NodeFacts;
    fn member_pod(&mut self, serial: u32) -> &mut PodFacts;
    fn member_report(&mut self, serial: u32) -> &mut NodeReport;
    fn member_feed(&mut self, serial: u32) -> &mut Subscription;
    /// Cuts a member off from the operator and from Kubernetes.
    fn cut_off(&mut self, serial: u32);
}

impl GroupExt for Observation {
    fn member(&mut self, serial: u32) -> &mut NodeFacts {
        let found = self.replicas.get_mut(&format!("db-eu-{serial}"));
        found.expect("the member exists")
    }

    fn member_pod(&mut self, serial: u32) -> &mut PodFacts {
        self.member(serial).pod.as_mut().expect("it has a pod")
    }

    fn member_report(&mut self, serial: u32) -> &mut NodeReport {
        self.member(serial).report.as_mut().expect("it reports")
    }

    fn member_feed(&mut self, serial: u32) -> &mut Subscription {
        let feed = &mut self.member_report(serial).feed;
        feed.subscription.as_mut().expect("it subscribes")
    }

    fn cut_off(&mut self, serial: u32) {
        self.member(serial).stream = SILENT;
        self.member(serial).host = HostFacts::NotReady(Micros(0));
        self.member_pod(serial).ready = false;
    }
}
