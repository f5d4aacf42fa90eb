//! The feed between two sites, each of which is a simulation of its own.

use standby_api::reasons::SiteReason;
use standby_core::Micros;
use standby_operator_core::model::{FeedState, NodeRole, SiteSubscriber, Superseded};
use standby_operator_core::reconciler::feed_targets;

use super::{STEP_MS, Sim, Volume};

impl Volume {
    /// Copies what `source` has beyond this log, as a subscriber of its feed.
    fn pull(&mut self, source: &Self) -> Result<(), SiteReason> {
        if !source.log.starts_with(&self.log) {
            let is_behind = self.log.starts_with(&source.log);
            return Err(if is_behind {
                SiteReason::SourceBehind
            } else {
                SiteReason::Diverged
            });
        }
        self.log.clone_from(&source.log);
        if source.epoch() > self.epoch() {
            self.adopted.clone_from(&source.adopted);
        }
        Ok(())
    }
}

impl Sim {
    /// Lets each node of this site, whose name is `site`, connect to `other` if the link is up.
    pub fn dial(&mut self, site: &str, other: &mut Self, is_link_up: bool) {
        let mut has_primary = false;
        for name in other.running_nodes() {
            other.process_mut(&name).feed.sites.clear();
            has_primary |= matches!(other.role(&name), NodeRole::Primary | NodeRole::SteppedDown);
        }
        let targets = feed_targets(&other.round().observation);
        let source = targets.first().map(|target| &target.pod);
        let source = source.filter(|source| is_link_up && other.process(source).is_some());
        for name in self.running_nodes() {
            let outcome = match source {
                Some(source) => self.connect(site, &name, other, source),
                None => Err(SiteReason::SourceUnreachable),
            };
            let has_data = !self.volume_mut(&name).log.is_empty();
            if let Some(feed) = &mut self.process_mut(&name).feed.subscription {
                feed.failure = outcome.err();
                feed.failure_message = outcome
                    .err()
                    .map_or_else(String::new, |failure| format!("{failure:?}"));
                feed.source = outcome.map_or(String::new(), |()| "other:2383".into());
                feed.state = outcome.map_or(FeedState::Connecting, |()| FeedState::Streaming);
                feed.attached = outcome.is_ok() && has_primary;
                feed.readable = has_data;
                feed.lag = if feed.attached {
                    Micros(0)
                } else {
                    feed.lag.plus(Micros::from_millis(STEP_MS))
                };
            }
        }
    }

    /// Connects the node `name` to the node `source` of `other`, to replicate or to announce a forced promotion.
    fn connect(
        &mut self,
        site: &str,
        name: &str,
        other: &mut Self,
        source: &str,
    ) -> Result<(), SiteReason> {
        let mut listed = other.process_mut(source).feed_config.sites.iter();
        if !listed.any(|listed| listed.name == site) {
            return Err(SiteReason::SiteNotListed);
        }
        let config = self.process_mut(name).feed_config.clone();
        let volume = self.volume_mut(name);
        if !config.upstream.is_empty() {
            volume.pull(other.volume_mut(source))?;
            other.process_mut(source).feed.sites.push(SiteSubscriber {
                site: site.to_owned(),
                ..SiteSubscriber::default()
            });
        } else if !config.announce_to.is_empty() {
            let source_epoch = other.volume_mut(source).epoch();
            let loss = volume.adopted.as_ref().and_then(|view| view.loss);
            let loss = loss.filter(|loss| loss.epoch > source_epoch);
            other.process_mut(source).feed.superseded_by = loss.map(|loss| Superseded {
                site: site.to_owned(),
                epoch: loss.epoch,
            });
        } else {
            return Err(SiteReason::SourceUnreachable);
        }
        Ok(())
    }
}
