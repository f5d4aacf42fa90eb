//! Decides what may serve while a `NetworkPolicy` is missing, refused or late.
//!
//! Where clients need no credentials, nothing else protects the data. Then no pod is created before its
//! policies restrict clients, and running nodes refuse all clients while one does not.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyIngressRule};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::network_policy::network_policy;
use super::{meta, relay};
use crate::spec::last_healthy::Revision;
use crate::spec::validate::ValidatedCluster;
use crate::spec::withdrawals::drops_source;

/// The policies of all pods that serve clients, starting with the cluster's own.
#[must_use]
pub fn policies(cluster: &ValidatedCluster, has_relays: bool) -> Vec<NetworkPolicy> {
    let groups = cluster.groups.iter().filter(|group| group.never_promoted);
    let nodes = [cluster].into_iter().chain(groups);
    let relays = has_relays.then(|| relay::policy(cluster)).flatten();
    nodes.filter_map(network_policy).chain(relays).collect()
}

/// The names of the policies that stand between clients and the nodes of `spec`, which is a cluster or one
/// of its groups. The nodes' policy admits the relays, so theirs counts too.
#[must_use]
pub fn guards(spec: &ValidatedCluster, has_relays: bool) -> Vec<String> {
    let own = if spec.never_promoted {
        spec.prefix()
    } else {
        spec.name.clone()
    };
    let is_relayed = has_relays && !spec.never_promoted && relay::on_hosts(spec).is_some();
    let relays = is_relayed.then(|| relay::private_name(&spec.name));
    [own].into_iter().chain(relays).collect()
}

/// Whether `stored` is the cluster's, and admits only some clients.
#[must_use]
pub fn restricts_clients(cluster: &ValidatedCluster, stored: Option<&NetworkPolicy>) -> bool {
    let port = Some(IntOrString::Int(cluster.profile().read_write_port.into()));
    let admits_all = |rule: &NetworkPolicyIngressRule| {
        let ports = rule.ports.as_deref().unwrap_or_default();
        rule.from.as_ref().is_none_or(Vec::is_empty)
            && (ports.is_empty() || ports.iter().any(|open| open.port == port))
    };
    stored.is_some_and(|policy| {
        meta::is_own(cluster, &policy.metadata) && !rules(policy).iter().any(admits_all)
    })
}

/// The rules of `stored` with the sources of clients in `wanted`, if those lack one that it admits. This
/// is all that changes while the cluster is paused.
#[must_use]
pub fn narrowed(
    stored: &NetworkPolicy,
    wanted: &NetworkPolicy,
) -> Option<Vec<NetworkPolicyIngressRule>> {
    // The first rule of every policy is that for clients.
    let mut narrowed = rules(stored).to_vec();
    let (old, new) = (
        &mut narrowed.first_mut()?.from,
        rules(wanted).first()?.from.as_ref()?,
    );
    if !drops_source(old.as_deref().unwrap_or_default(), new) {
        return None;
    }
    *old = Some(new.clone());
    Some(narrowed)
}

fn rules(policy: &NetworkPolicy) -> &[NetworkPolicyIngressRule] {
    let rules = policy
        .spec
        .as_ref()
        .and_then(|spec| spec.ingress.as_deref());
    rules.unwrap_or_default()
}

/// The one of the `open` policies because of which the nodes of `spec` must refuse all clients. A spec under
/// trial does not count, because it gets no pod while that policy is open.
#[must_use]
pub fn lockdown_cause(spec: &ValidatedCluster, open: &BTreeSet<String>) -> Option<String> {
    let proved = [spec.at(Revision::LastHealthy)].into_iter();
    let mut running = proved.chain(spec.history.previous.as_deref());
    let mut guards = guards(spec, true).into_iter();
    let cause = guards.find(|guard| open.contains(guard))?;
    (spec.history.has_open_pod || running.any(ValidatedCluster::relies_on_policy)).then_some(cause)
}
