//! The writes that the API server keeps refusing, for example because of a quota or a policy.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use standby_core::Micros;

use crate::limits;
use crate::resources::endpoint_slice::Family;

/// A step that writes Kubernetes objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writer {
    /// The view object.
    View,
    /// The read-write slice of one address family.
    ReadWriteSlice(Family),
    /// The plan's changes to pods and PVCs.
    Actions,
    /// The dry run before a working pod is deleted.
    PodCheck,
    /// The search for a new volume before a working one is deleted.
    VolumeCheck,
    /// Certificates, Services and the `NetworkPolicy`.
    Objects,
    /// The slices of the read Services.
    ReadSlices,
    /// The `PodDisruptionBudget`.
    Budget,
    /// The check of the Secrets and `ConfigMap`s that the spec names.
    UserObjects,
    /// Everything that belongs to replica groups, or to the nodes of a replica cluster.
    Groups,
    /// The objects of an additional way to reach the cluster, apart from its slices.
    Route(Route),
    /// The slices of such a route.
    RouteSlices(Route),
}

/// A way to reach the cluster that it is `Ready` without. A quota that sufficed for the first three
/// Services must not turn an operator upgrade into an outage of that condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// The Service `NAME-ha`.
    Forwarding,
    /// The Service `NAME-nodes`.
    NodeNames,
    /// The per-host relay.
    Relay,
}

/// What a refusal means for clients, least first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// Nothing directly. A missing pod shows in its node's health.
    #[default]
    Indirect,
    /// Some clients lack a Service, an endpoint or a certificate.
    Clients,
    /// No client can find the primary.
    Writes,
}

/// A refusal that has not been followed by a successful write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub impact: Impact,
    /// The operation and the API server's response.
    pub message: String,
    pub since: Micros,
    /// When the step was last refused.
    pub last: Micros,
}

impl Refusal {
    /// A refusal at `now`, which keeps the start time of the `known` one.
    fn after(known: Option<&Self>, impact: Impact, message: String, now: Micros) -> Self {
        Self {
            impact,
            message,
            since: known.map_or(now, |known| known.since),
            last: now,
        }
    }
}

/// The current refusal of each step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusals {
    by_writer: BTreeMap<Writer, Refusal>,
    /// The refused replacement checks of nodes that never take over. They are kept by the UID of the
    /// pod or PVC to be replaced, so that a refusal in one group delays no other group.
    group_checks: BTreeMap<String, Refusal>,
    /// The generation of the spec that was last observed.
    generation: i64,
    /// The cluster had not started when it was last observed.
    was_new: bool,
}

impl Refusals {
    /// Records that a step was refused in a way that a retry will not fix.
    pub fn refused(&mut self, writer: Writer, impact: Impact, message: String, now: Micros) {
        let refusal = Refusal::after(self.get(writer), impact, message, now);
        self.by_writer.insert(writer, refusal);
    }

    /// Records that the pod or PVC `uid` of a group is kept, because its replacement was refused.
    pub(crate) fn group_check_refused(&mut self, uid: &str, message: String, now: Micros) {
        let refusal = Refusal::after(self.group_check(uid), Impact::Indirect, message, now);
        self.group_checks.insert(uid.to_owned(), refusal);
    }

    pub(crate) fn clear_group_check(&mut self, uid: &str) {
        self.group_checks.remove(uid);
    }

    pub(crate) fn group_check(&self, uid: &str) -> Option<&Refusal> {
        self.group_checks.get(uid)
    }

    /// Any refusal that concerns a group.
    pub(crate) fn of_groups(&self) -> Option<&Refusal> {
        let check = self.group_checks.values().next();
        check.or_else(|| self.get(Writer::Groups))
    }

    /// Records that a step succeeded or has nothing left to write.
    pub fn clear(&mut self, writer: Writer) {
        self.by_writer.remove(&writer);
    }

    /// Forgets refused replacement checks once the spec has changed, or the planner has stopped
    /// repeating them.
    pub(super) fn expire_checks(&mut self, generation: i64, now: Micros) {
        let is_same_spec = self.generation == generation;
        self.generation = generation;
        let limit = Micros::from_millis(2 * limits::REPLACEMENT_CHECK_MS);
        let is_current = |refusal: &Refusal| is_same_spec && now.since(refusal.last) < limit;
        self.by_writer.retain(|writer, refusal| {
            !matches!(writer, Writer::PodCheck | Writer::VolumeCheck) || is_current(refusal)
        });
        self.group_checks.retain(|_, refusal| is_current(refusal));
    }

    /// Forgets a missing object once the cluster has started, which proves that it has arrived. The next
    /// check may be a minute away.
    pub(super) fn expire_at_start(&mut self, is_new: bool) {
        if std::mem::replace(&mut self.was_new, is_new) && !is_new {
            self.clear(Writer::UserObjects);
        }
    }

    /// Since when the creation of the pod `name` has been refused, if it is.
    pub(crate) fn pod_refused_since(&self, name: &str) -> Option<Micros> {
        let refusal = self.get(Writer::Actions)?;
        let operation = format!("create Pod {name}:");
        refusal
            .message
            .contains(&operation)
            .then_some(refusal.since)
    }

    pub(crate) fn get(&self, writer: Writer) -> Option<&Refusal> {
        self.by_writer.get(&writer)
    }

    /// The refusal of any object of `route`.
    pub(crate) fn of_route(&self, route: Route) -> Option<&Refusal> {
        self.get(Writer::Route(route))
            .or_else(|| self.get(Writer::RouteSlices(route)))
    }

    /// The refusal with the highest impact. Replica groups never affect their cluster (V12), so
    /// theirs counts only `with_groups`. That of a replacement counts only `with_checks`.
    pub(crate) fn worst(&self, with_groups: bool, with_checks: bool) -> Option<&Refusal> {
        self.by_writer
            .iter()
            .filter(|(writer, _)| match writer {
                Writer::Groups | Writer::Route(_) | Writer::RouteSlices(_) => false,
                Writer::PodCheck | Writer::VolumeCheck => with_checks,
                _ => true,
            })
            .map(|(_, refusal)| refusal)
            .chain(self.of_groups().filter(|_| with_groups))
            .min_by_key(|refusal| Reverse(refusal.impact))
    }
}
