//! Whether this operator hears the nodes of one host only, while by Kubernetes' word nodes run on others. Then the network
//! between pods is broken around that host, and an operator elsewhere hears more: whoever leads from here would leave the
//! others without anybody, although both reach the API server. Says so, and never acts on a cluster.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use standby_operator_core::detect::Loss;
use standby_operator_core::observe::{HostFacts, NodeFacts, Observation, PodFacts, Stream};
use tokio::time::{Instant, sleep};

use crate::context::Key;
use crate::limits::{CUT_OFF_DOUBLINGS_MAX, CUT_OFF_LOOK_MS, CUT_OFF_MS, CUT_OFF_OTHERS_MIN, ms};

/// Hosts with nodes that run, and whether one of those is heard.
type Hosts = BTreeMap<String, bool>;

/// What the clusters' tasks hear.
#[derive(Debug, Default)]
pub struct Reach(Mutex<HashMap<Key, Hosts>>);

impl Reach {
    /// Notes which nodes of a cluster are heard.
    pub fn note(&self, key: &Key, observation: &Observation) {
        let mut hosts = Hosts::new();
        for facts in observation.nodes.values() {
            if let Some(host) = runs_on(facts) {
                // Who refuses a connection, as a node does while it reads its log, is reached.
                let refuses = facts.stream == Stream::Lost(Loss::Refused);
                *hosts.entry(host.to_owned()).or_default() |= facts.live().is_some() || refuses;
            }
        }
        self.0.lock().insert(key.clone(), hosts);
    }

    /// Forgets a cluster.
    pub fn forget(&self, key: &Key) {
        self.0.lock().remove(key);
    }

    /// How many hosts have nodes that run, and how many of those are heard.
    fn hosts(&self) -> (usize, usize) {
        let mut all = BTreeMap::<String, bool>::new();
        for (host, heard) in self.0.lock().values().flatten() {
            *all.entry(host.clone()).or_default() |= heard;
        }
        (all.len(), all.values().filter(|heard| **heard).count())
    }

    /// Whether exactly one host is heard, and several others are not. An operator that hears nobody at all may have
    /// trouble of its own, such as with certificates, which others have too.
    fn is_cut_off(&self) -> bool {
        let (all, heard) = self.hosts();
        heard == 1 && all > CUT_OFF_OTHERS_MIN
    }

    /// Resolves once this operator has been cut off for longer than it waits.
    pub async fn cut_off(&self, patience: &Patience) {
        let mut since = None;
        loop {
            sleep(ms(CUT_OFF_LOOK_MS)).await;
            if !self.is_cut_off() {
                since = None;
                if self.hosts().1 > 1 {
                    patience.0.store(0, Ordering::Relaxed);
                }
            } else if since.get_or_insert_with(Instant::now).elapsed() >= patience.wait() {
                patience.0.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
    }
}

/// How often in a row this process has let others lead because it was cut off. It waits twice as long each time: the others
/// may hear no more than it does, and some of what a leader does takes it minutes.
#[derive(Clone, Debug, Default)]
pub struct Patience(Arc<AtomicU32>);

impl Patience {
    fn wait(&self) -> Duration {
        let times = self.0.load(Ordering::Relaxed).min(CUT_OFF_DOUBLINGS_MAX);
        ms(CUT_OFF_MS << times)
    }
}

/// The host of a node that runs, by what Kubernetes says of both. One that hears no primary is not ready: that says nothing
/// here.
fn runs_on(facts: &NodeFacts) -> Option<&str> {
    let runs = |pod: &&PodFacts| pod.container.running.is_some() && !pod.container.exited;
    let pod = facts.active_pod().filter(runs)?;
    pod.host
        .as_deref()
        .filter(|_| facts.host == HostFacts::Ready)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key {
            namespace: "shop".into(),
            name: name.into(),
        }
    }

    fn reach(clusters: &[&[(&str, bool)]]) -> Reach {
        let reach = Reach::default();
        for (at, hosts) in clusters.iter().enumerate() {
            let hosts = hosts.iter().map(|(host, heard)| ((*host).into(), *heard));
            let name = format!("db-{at}");
            reach.0.lock().insert(key(&name), hosts.collect());
        }
        reach
    }

    #[test]
    fn who_hears_one_host_of_several_is_cut_off() {
        assert!(reach(&[&[("a", true), ("b", false), ("c", false)]]).is_cut_off());
        assert!(reach(&[&[("a", true), ("b", false)], &[("c", false)]]).is_cut_off());
    }

    #[test]
    fn who_hears_another_host_or_nobody_is_not() {
        let hears_two: &[_] = &[("a", true), ("b", true), ("c", false)];
        assert!(!reach(&[hears_two]).is_cut_off());
        assert!(!reach(&[&[("a", true), ("b", false)], &[("c", true)]]).is_cut_off());
        let hears_none: &[_] = &[("a", false), ("b", false), ("c", false)];
        assert!(!reach(&[hears_none]).is_cut_off());
        assert!(
            !reach(&[&[("a", true), ("b", false)]]).is_cut_off(),
            "who is?"
        );
        assert!(!Reach::default().is_cut_off());
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_told_when_it_has_lasted() {
        let reach = reach(&[&[("a", true), ("b", false), ("c", false)]]);
        let begun = Instant::now();
        let patience = Patience::default();
        tokio::join!(reach.cut_off(&patience), async {
            sleep(Duration::from_secs(6)).await;
            reach.forget(&key("db-0"));
            sleep(Duration::from_secs(6)).await;
            let hosts = [("a", true), ("b", false), ("c", false)];
            let hosts = hosts.map(|(host, heard)| (host.to_owned(), heard));
            reach.0.lock().insert(key("db-0"), hosts.into());
        });
        let after = begun.elapsed();
        assert!(
            after >= Duration::from_secs(22) && after < Duration::from_secs(24),
            "{after:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_cut_off_again_and_again_leads_for_longer_each_time() {
        let reach = reach(&[&[("a", true), ("b", false), ("c", false)]]);
        let patience = Patience::default();
        let mut lasted = Vec::new();
        for _ in 0..3 {
            let begun = Instant::now();
            reach.cut_off(&patience).await;
            lasted.push(begun.elapsed().as_secs() / 10);
        }
        assert_eq!(lasted, [1, 2, 4]);
    }
}
