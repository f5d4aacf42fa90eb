//! Counts the roles of all clusters by zone and host, and lets one cluster at a time even them out.
//!
//! A driver calls [`Balance::inform`] before each plan, and [`Balance::record`] after it. A planned view
//! counts at once, or clusters that are created together would all choose the same host. Nothing is
//! stored: a new leader has planned for every cluster before any has been healthy for long enough to move.

use std::collections::BTreeMap;

use standby_api::reasons::Phase;
use standby_core::{Micros, NodeId};

use super::limits::{REBALANCE_AGAIN_MS, REBALANCE_PAUSE_MS, REBALANCE_SLOT_MS};
use super::round::Round;
use crate::model::{BalanceFacts, Observation, PodFacts, Rebalancing, RoleCount};

/// The roles of all clusters, each of which has a key of type `K`.
#[derive(Clone, Debug)]
pub struct Balance<K> {
    rebalances: bool,
    primaries: Census<K>,
    standbys: Census<K>,
    /// The cluster that has the slot, unless `slot_busy_until` has passed.
    slot_holder: Option<K>,
    slot_busy_until: Micros,
    /// When each cluster last got the slot.
    granted_at: BTreeMap<K, Micros>,
}

impl<K: Clone + Ord> Balance<K> {
    /// Without `rebalances`, the counts only break ties.
    #[must_use]
    pub fn new(rebalances: bool) -> Self {
        Self {
            rebalances,
            primaries: Census::new(),
            standbys: Census::new(),
            slot_holder: None,
            slot_busy_until: Micros(0),
            granted_at: BTreeMap::new(),
        }
    }

    /// Adds the other clusters' roles to the observation of `cluster`.
    pub fn inform(&self, cluster: &K, observation: &mut Observation, now: Micros) {
        observation.cluster.balance = BalanceFacts {
            primaries: self.primaries.others(cluster, observation),
            standbys: self.standbys.others(cluster, observation),
            rebalancing: self.rebalancing(cluster, now),
        };
    }

    /// Records a plan. Returns whether `cluster` has just got the slot, and should plan again.
    pub fn record(&mut self, cluster: &K, round: &Round, now: Micros) -> bool {
        let Round { observation, plan } = round;
        let planned = plan.view_to_record().map(|(next, _)| next);
        if let Some(view) = planned.or(observation.view()) {
            let place = |node: &NodeId| observation.pod(&node.name).and_then(Place::of);
            self.primaries
                .set(cluster, Vec::from_iter(place(&view.primary)));
            self.standbys
                .set(cluster, view.synchronous.iter().filter_map(place).collect());
        }
        match self.rebalancing(cluster, now) {
            Rebalancing::Available if plan.wants_rebalancing => {
                self.slot_holder = Some(cluster.clone());
                self.slot_busy_until = now.plus(Micros::from_millis(REBALANCE_SLOT_MS));
                self.granted_at.insert(cluster.clone(), now);
                return true;
            }
            Rebalancing::Granted if !plan.wants_rebalancing && plan.phase == Phase::Healthy => {
                self.slot_holder = None;
                self.slot_busy_until = now.plus(Micros::from_millis(REBALANCE_PAUSE_MS));
            }
            _ => {}
        }
        false
    }

    /// Removes a cluster. Its slot expires by itself.
    pub fn forget(&mut self, cluster: &K) {
        self.primaries.set(cluster, Vec::new());
        self.standbys.set(cluster, Vec::new());
        self.granted_at.remove(cluster);
    }

    fn rebalancing(&self, cluster: &K, now: Micros) -> Rebalancing {
        let is_busy = now < self.slot_busy_until;
        let is_recent = |at: &Micros| now.since(*at) < Micros::from_millis(REBALANCE_AGAIN_MS);
        if is_busy && self.slot_holder.as_ref() == Some(cluster) {
            Rebalancing::Granted
        } else if is_busy || !self.rebalances || self.granted_at.get(cluster).is_some_and(is_recent)
        {
            Rebalancing::Unavailable
        } else {
            Rebalancing::Available
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    /// Empty if the host has no zone.
    zone: String,
    host: String,
}

impl Place {
    fn of(pod: &PodFacts) -> Option<Self> {
        Some(Self {
            zone: pod.zone.clone().unwrap_or_default(),
            host: pod.host.clone()?,
        })
    }
}

/// The places of one role. The sums are kept, because every pass of every cluster reads them.
#[derive(Clone, Debug)]
struct Census<K> {
    places: BTreeMap<K, Vec<Place>>,
    zones: Counts,
    hosts: Counts,
}

impl<K: Clone + Ord> Census<K> {
    fn new() -> Self {
        Self {
            places: BTreeMap::new(),
            zones: Counts::default(),
            hosts: Counts::default(),
        }
    }

    fn set(&mut self, cluster: &K, places: Vec<Place>) {
        for old in self.places.remove(cluster).unwrap_or_default() {
            self.zones.remove(&old.zone);
            self.hosts.remove(&old.host);
        }
        for new in &places {
            self.zones.add(&new.zone);
            self.hosts.add(&new.host);
        }
        if !places.is_empty() {
            self.places.insert(cluster.clone(), places);
        }
    }

    /// The counts near each node of `cluster`, without that cluster's own roles.
    fn others(&self, cluster: &K, observation: &Observation) -> BTreeMap<String, RoleCount> {
        let own = || self.places.get(cluster).into_iter().flatten();
        let near = |name: &String| {
            let Place { zone, host } = Place::of(observation.pod(name)?)?;
            let count = RoleCount {
                zone: self.zones.get(&zone) - own().filter(|place| place.zone == zone).count(),
                host: self.hosts.get(&host) - own().filter(|place| place.host == host).count(),
            };
            Some((name.clone(), count))
        };
        observation.nodes.keys().filter_map(near).collect()
    }
}

#[derive(Clone, Debug, Default)]
struct Counts(BTreeMap<String, usize>);

impl Counts {
    fn get(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    fn add(&mut self, name: &str) {
        *self.0.entry(name.to_owned()).or_default() += 1;
    }

    fn remove(&mut self, name: &str) {
        match self.0.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.0.remove(name)),
        }
    }
}
