//! Explains the outcome of the requests that concern a site as a whole.

use standby_api::reasons::Phase;
use standby_api::site::Token;
use standby_core::Epoch;

use super::{Verdict, accepted, done, expired, past_epoch, refused, waiting};
use crate::assess::Situation;
use crate::model::Observation;
use crate::rules::site::{self, Blocked, Promotion};
use crate::spec::requests::SiteApproval;

/// The verdict on the request with this short name, if it is one of these.
pub(super) fn verdict(
    observation: &Observation,
    situation: &Situation,
    name: &str,
) -> Option<Verdict> {
    let requests = &observation.cluster.requests.site;
    Some(match name {
        "demote" => {
            let (successor, epoch) = requests.demote.as_ref()?;
            demote(observation, situation, successor, *epoch)
        }
        "promote-site" => promote(observation, situation, requests.promote.as_ref()?),
        "force-promote-site" => force(observation, situation, requests.force.as_ref()?),
        "discard-volumes" => discard(observation),
        _ => return None,
    })
}

fn demote(
    observation: &Observation,
    situation: &Situation,
    successor: &str,
    epoch: Epoch,
) -> Verdict {
    let Some(view) = observation.view() else {
        let token = site::token(observation);
        return match token.filter(|token| token.epoch == epoch.next() && token.site == successor) {
            Some(token) => done(format!(
                "this site is demoted; the token for {successor} is {token}"
            )),
            None if observation.cluster.sites.is_replica() => expired("this site is not the home"),
            None => refused("no view is recorded"),
        };
    };
    if epoch < view.epoch {
        return past_epoch(epoch, view.epoch);
    }
    if epoch > view.epoch {
        return refused(format!(
            "epoch must be the recorded one, {}, was {epoch}",
            view.epoch
        ));
    }
    if situation.phase == Phase::Demoting {
        return accepted(&situation.why);
    }
    match site::check_successor(observation, successor) {
        Err(why) => refused(why),
        Ok(()) => waiting(situation),
    }
}

fn promote(observation: &Observation, situation: &Situation, token: &Token) -> Verdict {
    if observation.cluster.sites.is_replica() {
        return in_replica(situation, site::check_token(observation, token));
    }
    let own_name = observation.cluster.sites.own_name();
    let was_used = own_name.is_none_or(|name| name == token.site)
        && observation
            .view()
            .is_some_and(|view| view.cluster_id == token.cluster_id && view.epoch > token.epoch);
    in_home(observation, situation, was_used)
}

fn force(observation: &Observation, situation: &Situation, approval: &SiteApproval) -> Verdict {
    if observation.cluster.sites.is_replica() {
        return in_replica(situation, site::check_forced(observation, approval));
    }
    let epoch = i64::try_from(approval.epoch).unwrap_or(i64::MAX);
    let mut losses = observation.losses.iter();
    let was_used = losses.any(|loss| loss.epoch > epoch && loss.by == approval.by);
    in_home(observation, situation, was_used)
}

fn in_replica(situation: &Situation, checked: Result<Promotion, Blocked>) -> Verdict {
    match checked {
        Ok(_) => accepted(&situation.why),
        Err(Blocked::Waiting(why)) => accepted(format!("waiting: {why}")),
        Err(Blocked::Refused(why)) => refused(why),
        Err(Blocked::Expired(why)) => expired(why),
    }
}

/// A promotion is done once writes are accepted.
fn in_home(observation: &Observation, situation: &Situation, was_used: bool) -> Verdict {
    match observation.live_primary().filter(|primary| primary.serving) {
        _ if !was_used => expired("this site is already the home"),
        Some(primary) => done(format!(
            "this site is the home, and {} accepts writes",
            primary.node.name
        )),
        None => waiting(situation),
    }
}

fn discard(observation: &Observation) -> Verdict {
    if !observation.cluster.sites.is_replica() {
        return expired("this site is the home");
    }
    let named = site::volumes_to_discard(observation);
    let remaining: Vec<&str> = named
        .filter(|(_, facts)| !facts.is_losing_volume())
        .map(|(name, _)| name.as_str())
        .collect();
    if remaining.is_empty() {
        done("no node uses these volumes anymore")
    } else if site::diverged(observation).next().is_none() {
        refused("no volume has diverged")
    } else {
        accepted(format!("still to be discarded: {}", remaining.join(", ")))
    }
}
