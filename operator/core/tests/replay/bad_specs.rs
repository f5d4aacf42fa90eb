//! Specs whose pods never start or are refused, how they are simulated, and their invariants.

use standby_api::reasons::Phase;
use standby_operator_core::model::{GroupName, Replacement};
use standby_operator_core::plan::Plan;
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::tracker::{Impact, Tracker, Writer};

use super::Sim;
use super::groups::is_member;
use super::scenarios::{assert_transcript, settle_in};

impl Sim {
    pub(super) fn load_pod_specs(&mut self) {
        let cluster = &mut self.cluster;
        let groups = cluster.groups.iter_mut();
        let groups = groups.map(|group| (&group.name, &mut group.desired));
        for (name, desired) in groups.chain([(&GroupName::Own, &mut cluster.desired)]) {
            let known = self.pod_specs.get(name);
            let known = known.filter(|(healthy, _)| *healthy != desired.built_from);
            desired.last_healthy = known.map(|(healthy, _)| healthy.clone());
            desired.rolled_back =
                known.is_some_and(|it| it.1.as_ref() == Some(&desired.built_from));
        }
    }

    pub(super) fn store_pod_specs(&mut self, plan: &Plan) {
        let spec_of = |node: &String| {
            let hash = self.cluster.desired_for(node).built_from.clone();
            (self.cluster.group_name_of(node), hash)
        };
        for (group, hash) in plan.failed_trials.iter().map(spec_of) {
            self.pod_specs
                .entry(group)
                .and_modify(|it| it.1 = Some(hash));
        }
        for (group, hash) in plan.healthy_nodes.iter().map(spec_of) {
            self.pod_specs.insert(group, (hash, None));
        }
    }

    fn hash_of(&self, node: &str, revision: Revision) -> &String {
        let desired = self.cluster.desired_for(node);
        let healthy = desired.last_healthy.as_ref();
        (healthy.filter(|_| revision == Revision::LastHealthy)).unwrap_or(&desired.built_from)
    }

    /// The hash of the pod that the operator gets past the API server. Checks that a spec which has
    /// never started reaches only one of the nodes that may take over.
    pub(super) fn admit_pod(&self, node: &str, revision: Revision) -> Option<String> {
        let revisions = [revision, Revision::LastHealthy, Revision::Desired];
        let hashes = revisions.map(|revision| self.hash_of(node, revision));
        let hash = hashes.into_iter().find(|it| !self.refused.contains(*it))?;
        let mut others = self.pods.iter().filter(|(name, _)| !is_member(name));
        let spreads = self.broken.contains(hash)
            && !self.started.contains(hash)
            && !self.started.is_empty()
            && !is_member(node)
            && others.any(|(name, pod)| name != node && pod.built_from == *hash);
        assert!(!spreads, "{hash} spreads to {node}:\n{}", self.text);
        Some(hash.clone())
    }

    /// Runs the dry run, and returns whether the pod may be deleted. Checks that no working pod makes
    /// way for one that is refused.
    pub(super) fn check_replacement(
        &mut self,
        node: &str,
        replacement: Option<Replacement>,
    ) -> bool {
        let Some(replacement) = replacement else {
            return true;
        };
        let is_refused = self
            .refused
            .contains(self.hash_of(node, replacement.revision));
        if !replacement.dry_run {
            let works = self.process(node).is_some() && !self.partitioned.contains(node);
            let works = works && !is_member(node) && self.follows_or_leads(node);
            assert!(
                !is_refused || !works,
                "{node} cannot be replaced:\n{}",
                self.text
            );
            return true;
        }
        let refusals = &mut self.tracker.refusals;
        if is_refused {
            refusals.refused(
                Writer::PodCheck,
                Impact::Indirect,
                "refused".into(),
                self.now,
            );
        } else {
            refusals.clear(Writer::PodCheck);
        }
        !is_refused
    }

    /// Settles, and returns whether a write succeeds then.
    pub(super) fn takes_writes(&mut self) -> bool {
        self.settle();
        let acknowledged = self.acknowledged;
        self.step();
        self.acknowledged > acknowledged
    }

    fn with_bad_image(instances: u32) -> Self {
        let mut sim = Self::new(instances);
        sim.note("an image that cannot be pulled");
        sim.broken.insert("bad".into());
        sim.set_spec_hash("bad");
        sim.settle();
        sim
    }

    fn pods_with(&self, hash: &str) -> Vec<&str> {
        let pods = self.pods.iter().filter(|(_, pod)| pod.built_from == hash);
        pods.map(|(name, _)| name.as_str()).collect()
    }
}

#[test]
fn only_the_pod_under_trial_gets_a_wrong_image() {
    let mut sim = Sim::with_bad_image(3);
    for (node, is_new_leader) in [("db-2", false), ("db-1", true), ("db-3", true)] {
        if is_new_leader {
            sim.tracker = Tracker::default();
        }
        sim.delete_pod(node);
        assert!(sim.takes_writes(), "{}", sim.text);
        assert_eq!(sim.pods_with("bad"), ["db-3"], "{}", sim.text);
    }
    sim.scale(4);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods_with("bad").len(), sim.copies()), (1, 3));
}

#[test]
fn a_refused_template_deletes_nothing_and_delays_no_repair() {
    for instances in [2, 3] {
        let mut sim = Sim::new(instances);
        let uids =
            |sim: &Sim| -> Vec<String> { sim.pods.values().map(|pod| pod.uid.clone()).collect() };
        let before = uids(&sim);
        sim.refused.insert("refused".into());
        sim.set_spec_hash("refused");
        for _ in 0..100 {
            sim.step();
        }
        assert_eq!((uids(&sim), sim.writes.1), (before, 0), "{}", sim.text);
        sim.delete_pod("db-2");
        assert!(sim.takes_writes(), "{}", sim.text);
        sim.set_class(Some("fast"));
        sim.settle();
        assert_eq!(
            sim.pvcs["db-1"].class.is_some(),
            instances == 3,
            "{}",
            sim.text
        );
        sim.set_spec_hash("good");
        settle_in(&mut sim, Phase::Healthy);
        assert_eq!(sim.pods_with("good").len(), sim.pods.len(), "{}", sim.text);
    }
}

#[test]
fn a_trial_that_stops_writes_is_rolled_back_and_repeated_only_on_request() {
    for instances in [1, 2] {
        let mut sim = Sim::with_bad_image(instances);
        assert!(!sim.takes_writes());
        sim.note("a minute later");
        sim.advance(60_000);
        assert!(sim.takes_writes(), "{}", sim.text);
        sim.note("an hour later, under a new operator");
        let blocked = sim.writes.1;
        sim.tracker = Tracker::default();
        sim.advance(3_600_000);
        sim.settle();
        assert_eq!((sim.pods_with("bad").len(), sim.writes.1), (0, blocked));
        sim.note("the image has been pushed, and a restart is requested");
        sim.broken.clear();
        sim.request_restart(&[&format!("db-{instances}")]);
        sim.settle();
        assert_eq!(sim.pods_with("bad").len(), sim.pods.len(), "{}", sim.text);
        if instances == 2 {
            assert_transcript("rollout_rolled_back", &sim);
        }
    }
}

#[test]
fn a_trial_is_rolled_back_once_a_second_failure_stops_writes() {
    let mut sim = Sim::with_bad_image(3);
    sim.local_volumes = true;
    sim.advance(3_600_000);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(sim.pods_with("bad"), ["db-3"]);
    sim.host(&sim.host_of("db-2"), super::Host::Down);
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_eq!(sim.pods_with("bad").len(), 0);
}

#[test]
fn a_corrected_spec_replaces_pods_whose_last_healthy_spec_has_stopped_working() {
    let mut sim = Sim::new(3);
    sim.set_window(false);
    sim.broken.insert(sim.cluster.desired.built_from.clone());
    for node in ["db-1", "db-2", "db-3"] {
        sim.delete_pod(node);
    }
    assert!(!sim.takes_writes());
    sim.advance(60_000);
    sim.set_spec_hash("good");
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_eq!(sim.pods_with("good").len(), 3, "{}", sim.text);
}

#[test]
fn a_pod_that_is_refused_only_after_its_dry_run_ends_the_trial() {
    let mut sim = Sim::new(2);
    sim.set_spec_hash("large");
    sim.step();
    sim.refused.insert("large".into());
    sim.step();
    // As with a quota, every dry run would pass.
    sim.refused.clear();
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_eq!(sim.text.matches("- delete pod").count(), 1, "{}", sim.text);
    assert!(sim.last.contains("! RolloutStopped"), "{}", sim.text);
}

#[test]
fn a_group_waits_for_the_trial_of_its_cluster() {
    let mut sim = Sim::with_group();
    sim.broken.insert("bad".into());
    sim.set_spec_hash("bad");
    sim.cluster.groups[0].desired.built_from = "bad".into();
    settle_in(&mut sim, Phase::Healthy);
    sim.delete_pod("db-eu-2");
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(sim.pods_with("bad"), ["db-3"], "{}", sim.text);
}
