//! The requests that move the home role between sites, and that discard diverged volumes.

use serde_json::json;
use standby_api::StandbyCluster;
use standby_api::site::{self, SiteRole, SiteStatus, Token};

use super::promote::{check_approval, check_confirmation};
use super::{Approval, Change, Goal, active_status, epoch};
use crate::cluster::{full_name, listed_site, refused, replica_status, true_condition};
use crate::error::Result;

/// The site status of a replica cluster, or a refusal.
fn replica<'a>(cluster: &'a StandbyCluster, what: &str) -> Result<&'a SiteStatus> {
    active_status(cluster, what)?;
    replica_status(cluster).ok_or_else(|| {
        let why = format!("{} is not a replica cluster", full_name(cluster));
        refused(why, "check that --context selects the intended site")
    })
}

/// Stops writes at the home site, so that `to` can be promoted without data loss.
pub(super) fn demote(cluster: &StandbyCluster, to: &str) -> Result<Change> {
    let status = active_status(cluster, "demoted")?;
    if let Some(replica) = replica_status(cluster) {
        let why = format!("{} is not the home site", full_name(cluster));
        return Err(match &replica.token {
            Some(token) => refused(why, format!("it was demoted, and its token is {token}")),
            None => refused(why, "check that --context selects the intended site"),
        });
    }
    listed_site(cluster, to)?;
    let epoch = epoch(cluster, status)?;
    let message = format!("demoting this site in favor of {to} (requested in epoch {epoch})");
    let value = format!("{to}@{epoch}");
    let change = Change::request("demote", message, site::ANNOTATION_DEMOTE, value).note(format!(
        "writes stop until you run `kubectl standby promote-site --token TOKEN` at {to}; the token \
         appears in .status.site.token"
    ));
    Ok(match cluster.spec.replica_of {
        Some(_) => change,
        None => change.note(format!(
            "spec.replicaOf is not set, so this site will not follow {to} until it is"
        )),
    })
}

/// Promotes a replica cluster with the token of the demoted home site.
pub(super) fn promote(cluster: &StandbyCluster, token: &Token) -> Result<Change> {
    replica(cluster, "promoted")?;
    let message = format!(
        "promoting this site without data loss, once it has entry {}",
        token.last.index
    );
    let annotation = site::ANNOTATION_PROMOTE_SITE;
    let value = token.to_string();
    Ok(Change::request("promote-site", message, annotation, value))
}

/// Promotes a replica cluster without the home site's cooperation.
pub(super) fn force(cluster: &StandbyCluster, approval: &Approval) -> Result<Change> {
    check_approval(cluster, approval)?;
    let replica = replica(cluster, "promoted")?;
    let Some(epoch) = replica.epoch else {
        let why = "no node of this site has any data".to_owned();
        return Err(refused(why, "`kubectl standby status` shows why"));
    };
    let value = json!({
        "cluster": full_name(cluster),
        "epoch": epoch,
        "by": approval.by,
        "why": approval.reason,
    });
    let message = "promoting this site by force; the writes that it lacks will be lost".to_owned();
    let annotation = site::ANNOTATION_FORCE_PROMOTE_SITE;
    let mut change = Change::request("promote-site", message, annotation, value.to_string())
        .note("nothing fences the old home across a partition: stop its clients first");
    if let Some(lag_ms) = replica.lag_ms {
        let seconds = lag_ms / 1_000 + 1;
        change = change.note(format!(
            "by the last status, this site is up to {seconds} s behind"
        ));
    }
    let mut status = cluster.status.iter();
    if status.any(|status| true_condition(status, site::CONDITION_REPLICATING).is_some()) {
        change = change.note("the home site is reachable, and `demote` there would lose nothing");
    }
    Ok(change.note_approval(approval))
}

/// Discards the diverged volumes, so that their nodes resync from the home site.
pub(super) fn rejoin(cluster: &StandbyCluster, confirm: &str) -> Result<Change> {
    check_confirmation(cluster, confirm)?;
    let replica = replica(cluster, "changed")?;
    if replica.diverged.is_empty() {
        if replica.role == SiteRole::Superseded {
            let why = "no node has compared its log with the new home site's yet".to_owned();
            return Err(refused(why, "the condition Replicating shows why"));
        }
        let message = "no volume has diverged".to_owned();
        return Ok(Change::new("rejoin", message, Goal::Nothing));
    }
    let message = format!("discarding the volumes {}", replica.diverged.join(", "));
    let value = replica.diverged.join(",");
    let change = Change::request("rejoin", message, site::ANNOTATION_DISCARD_VOLUMES, value);
    Ok(change.note("the writes that only these volumes hold are lost for good"))
}
