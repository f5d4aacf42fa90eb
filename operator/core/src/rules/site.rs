//! When the home role may move between sites (V13), and what the nodes report about other sites.
//!
//! No arbiter spans the sites. A token shows that the old home has stopped; without one, the
//! administrator vouches for that.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::DataLoss;
use standby_api::site::Token;
use standby_core::{Epoch, Loss, NodeId, Position, View};

use super::data_loss::{check_cluster, check_history_capacity};
use super::groups::is_diverged;
use crate::health::eligibility::{Obstacle, could_lead};
use crate::limits;
use crate::model::{
    FeedState, GroupName, NodeFacts, NodeReport, Observation, SitePromotion, SiteSubscriber,
    Stream, Superseded, saturating_i64,
};
use crate::resources::view::loss_summary;
use crate::spec::requests::SiteApproval;

/// The run that the first view of a promoted site names. No process has it, so nobody leads until
/// the next view names the restarted primary (V3).
pub(crate) const RUN_OF_PROMOTION: &str = "site-promotion";

/// Why a request is not carried out now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Blocked {
    /// It will be, once something has happened by itself.
    Waiting(String),
    /// It is wrong or unsafe.
    Refused(String),
    /// It belongs to the past.
    Expired(String),
}

/// The first view of a promoted site, with its justification.
pub(crate) type Promotion = (View, SitePromotion);

/// The nodes of a replica cluster, without those of its replica groups.
pub(crate) fn own_nodes(observation: &Observation) -> impl Iterator<Item = (&String, &NodeFacts)> {
    let nodes = observation.replicas.iter();
    nodes.filter(|(name, _)| observation.cluster.group_name_of(name) == GroupName::Own)
}

/// The candidates, followed by [`own_nodes`].
pub(crate) fn main_nodes(observation: &Observation) -> impl Iterator<Item = (&String, &NodeFacts)> {
    observation.nodes.iter().chain(own_nodes(observation))
}

fn own_reports(observation: &Observation) -> impl Iterator<Item = &NodeReport> {
    own_nodes(observation)
        .filter_map(|(_, facts)| facts.report.as_ref())
        .filter(|report| report.cluster_id == observation.cluster.id)
}

/// The highest epoch that a replica cluster knows. Its nodes' views may lag behind their logs.
pub(crate) fn highest_epoch(observation: &Observation) -> Option<Epoch> {
    let closure = observation.cluster.sites.closure();
    own_reports(observation)
        .map(|report| report.epoch().max(report.last.epoch))
        .chain(closure.map(|closure| closure.view.epoch))
        .chain(closure.and_then(|closure| closure.superseded_by))
        .max()
        .filter(|epoch| *epoch > Epoch(0))
}

/// Whether a former home has received entries from the site that took over.
pub(crate) fn follows_successor(observation: &Observation) -> bool {
    let closure = observation.cluster.sites.closure();
    closure.is_some_and(|closure| {
        own_reports(observation).any(|report| report.last.epoch > closure.view.epoch)
    })
}

/// The token of a demoted site, until it follows its successor.
pub(crate) fn token(observation: &Observation) -> Option<Token> {
    let closure = observation.cluster.sites.closure()?;
    (closure.superseded_by.is_none() && !follows_successor(observation)).then(|| Token {
        cluster_id: closure.view.cluster_id.clone(),
        site: closure.site.clone(),
        epoch: closure.view.epoch,
        last: closure.last,
        loss: loss_summary(&observation.losses),
    })
}

/// The volumes that hold entries which are not in the home site's history.
pub(crate) fn diverged(observation: &Observation) -> impl Iterator<Item = &NodeId> {
    let nodes = observation.replicas.values();
    nodes
        .filter(|facts| is_diverged(facts) && !facts.is_losing_volume())
        .filter_map(|facts| Some(&facts.report.as_ref()?.node))
}

/// The nodes of `site` that are subscribed to this cluster's feed.
pub(crate) fn subscribers<'a>(
    observation: &'a Observation,
    site: &'a str,
) -> impl Iterator<Item = &'a SiteSubscriber> {
    observation
        .all_nodes()
        .filter_map(|(_, facts)| facts.live())
        .flat_map(|report| &report.feed.sites)
        .filter(move |subscriber| subscriber.site == site)
}

/// The listed sites that have announced a forced promotion above `view`.
pub(crate) fn rivals<'a>(
    observation: &'a Observation,
    view: &'a View,
) -> impl Iterator<Item = (&'a Superseded, bool)> {
    observation
        .last_reports()
        .filter_map(|report| report.feed.superseded_by.as_ref())
        .filter(|rival| rival.epoch > view.epoch)
        .filter_map(|rival| {
            let listed = observation.cluster.sites.find(&rival.site)?;
            Some((rival, listed.may_take_over))
        })
}

/// Checks that `site` could take over soon, so that a mistake does not stop writes.
pub(crate) fn check_successor(observation: &Observation, site: &str) -> Result<(), String> {
    if observation.cluster.sites.find(site).is_none() {
        return Err(format!("spec.feed.sites does not list {site}"));
    }
    let mut nodes = subscribers(observation, site).peekable();
    if nodes.peek().is_none() {
        return Err(format!("site {site} is not connected"));
    }
    let lag_max = limits::CAUGHT_UP_LAG_BYTES_MAX;
    if !nodes.any(|node| !node.in_snapshot && node.lag_bytes <= lag_max) {
        return Err(format!("site {site} is still catching up"));
    }
    Ok(())
}

/// The promotion that a replica cluster's requests allow now. A token wins, since it loses nothing.
pub(crate) fn promotion(observation: &Observation) -> Option<Promotion> {
    let requests = &observation.cluster.requests.site;
    let planned = requests.promote.as_ref();
    let forced = requests.force.as_ref();
    planned
        .and_then(|token| check_token(observation, token).ok())
        .or_else(|| check_forced(observation, forced?).ok())
}

/// Checks that the token is for this site, and that a node's log ends exactly where it says.
pub(crate) fn check_token(observation: &Observation, token: &Token) -> Result<Promotion, Blocked> {
    let cluster = &observation.cluster;
    if token.cluster_id != cluster.id {
        return Err(Blocked::Refused(format!(
            "the token is of cluster {}, but this is cluster {}",
            token.cluster_id, cluster.id
        )));
    }
    let closure = cluster.sites.closure();
    let is_own = closure.is_some_and(|closure| closure.view.epoch == token.epoch);
    if !is_own && highest_epoch(observation) >= Some(token.epoch) {
        let why = format!("the history has continued after epoch {}", token.epoch);
        return Err(Blocked::Expired(why));
    }
    if is_own || cluster.sites.own_name() != Some(token.site.as_str()) {
        let why = format!("only site {} may use the token", token.site);
        return Err(Blocked::Refused(why));
    }
    let is_in_sync = |report: &&NodeReport| report.last == token.last;
    let Some(primary) = promotable(observation).find(is_in_sync) else {
        let longest = promotable(observation)
            .map(|report| report.last.index.0)
            .max();
        return Err(Blocked::Waiting(format!(
            "no log ends at entry {} of epoch {} yet; the longest ends at entry {}",
            token.last.index,
            token.last.epoch,
            longest.unwrap_or_default()
        )));
    };
    let next = first_view(observation, token.epoch.next(), token.last, &primary.node);
    let promotion = SitePromotion {
        recorded: closure.map(|closure| closure.view.clone()),
        above: token.epoch,
        inherited: inherited_loss(observation, token.loss),
        loss: None,
    };
    Ok((next, promotion))
}

/// Checks the approval of a forced promotion, and picks the node with the longest log.
pub(crate) fn check_forced(
    observation: &Observation,
    approval: &SiteApproval,
) -> Result<Promotion, Blocked> {
    check_cluster(observation, &approval.cluster).map_err(Blocked::Refused)?;
    let is_dialing = |facts: &NodeFacts| facts.report.is_none() && facts.stream == Stream::Alive;
    if let Some((name, _)) = own_nodes(observation).find(|(_, facts)| is_dialing(facts)) {
        let why = format!("{name} has not reported, and may have the longest log");
        return Err(Blocked::Waiting(why));
    }
    let above = highest_epoch(observation).unwrap_or(Epoch(0));
    if approval.epoch < above.0 {
        let why = format!("epoch {} is past: this site knows {above}", approval.epoch);
        return Err(Blocked::Expired(why));
    }
    let longest = promotable(observation).max_by_key(|report| (report.last, Reverse(&report.node)));
    let Some(primary) = longest else {
        return Err(Blocked::Refused("no reachable node has any data".into()));
    };
    if approval.epoch > above.0 {
        return Err(Blocked::Refused(format!(
            "epoch must be {above}, the highest that this site knows, was {}",
            approval.epoch
        )));
    }
    let known_loss = own_reports(observation).filter_map(|report| report.view.as_ref()?.loss);
    let inherited = inherited_loss(observation, known_loss.max());
    check_history_capacity(observation, 1 + usize::from(inherited.is_some()))
        .map_err(Blocked::Refused)?;
    let sites = &observation.cluster.sites;
    let epoch = forced_epoch(above, sites.own_name().unwrap_or_default());
    let loss = DataLoss {
        epoch: saturating_i64(epoch.0),
        node: primary.node.name.clone(),
        from: saturating_i64(primary.last.index.0),
        // Only the old home knows. `loss_summary` adds a margin for it.
        loses_up_to: None,
        by: approval.by.clone(),
        why: approval.why.clone(),
        time: Time(observation.wall),
    };
    let promotion = SitePromotion {
        recorded: sites.closure().map(|closure| closure.view.clone()),
        above,
        inherited,
        loss: Some(loss),
    };
    Ok((
        first_view(observation, epoch, primary.last, &primary.node),
        promotion,
    ))
}

/// The nodes that could lead after a restart as candidates, with their whole log on disk. Those
/// with holes in their history come last.
fn promotable(observation: &Observation) -> impl Iterator<Item = &NodeReport> {
    let obstacles = [
        Obstacle::Fenced,
        Obstacle::Refuses,
        Obstacle::DiskHung,
        Obstacle::NotMemberOf(&observation.cluster.id),
    ];
    let mut groups = observation.cluster.groups.iter();
    let own = groups.find(|group| group.name == GroupName::Own);
    let members = own.into_iter().flat_map(|group| &group.members);
    let mut reports: Vec<&NodeReport> = members
        .filter_map(|name| observation.replicas.get(name))
        .filter(|facts| facts.is_active())
        .filter(|facts| {
            facts
                .subscription()
                .is_some_and(|feed| feed.state != FeedState::Resyncing)
        })
        .filter_map(NodeFacts::live)
        .filter(|report| report.last != Position::START && report.durable >= report.last.index)
        .filter(|report| could_lead(observation, report, &obstacles))
        .collect();
    reports.sort_by_key(|report| report.has_holes);
    reports.into_iter()
}

/// A view that cannot acknowledge, in which every node whose log ends at `last` is complete.
fn first_view(observation: &Observation, epoch: Epoch, last: Position, primary: &NodeId) -> View {
    let in_sync = promotable(observation).filter(|report| report.last == last);
    let complete: BTreeSet<NodeId> = in_sync.map(|report| report.node.clone()).collect();
    View {
        epoch,
        complete,
        ..View::first(observation.cluster.id.clone(), primary.clone()).led_by(RUN_OF_PROMOTION)
    }
}

/// An epoch that neither the old home, which may go on counting, nor another site that is promoted
/// at the same time will use. No position may mean two entries.
fn forced_epoch(above: Epoch, site: &str) -> Epoch {
    let hash = site.bytes().fold(0_u64, |hash, byte| {
        (hash * 257 + u64::from(byte)) % limits::SITE_EPOCH_RANGES
    });
    let era = limits::SITE_EPOCH_RANGE * (1 << 16);
    let start = (above.0 / era + 1).saturating_mul(era);
    Epoch(start.saturating_add(hash * limits::SITE_EPOCH_RANGE))
}

/// A record that makes this site's losses add up to `known`, the summary of those in the history.
fn inherited_loss(observation: &Observation, known: Option<Loss>) -> Option<DataLoss> {
    let own = loss_summary(&observation.losses);
    let known = known.filter(|known| own.is_none_or(|own| known.epoch > own.epoch))?;
    let counted = own.map_or(0, |own| own.total);
    let rest = known.total.saturating_sub(counted);
    let up_to = rest.saturating_sub(limits::UNREPORTED_ENTRIES_MAX);
    Some(DataLoss {
        epoch: saturating_i64(known.epoch.0),
        node: String::new(),
        from: 0,
        loses_up_to: (up_to > 0).then(|| saturating_i64(up_to)),
        by: "another site".into(),
        why: "approved while another site was the home; its status has the details".into(),
        time: Time(observation.wall),
    })
}

/// Why no volume of a replica cluster may be discarded: it may hold the last copy of a write.
pub(crate) fn reason_to_keep_all(observation: &Observation) -> Option<String> {
    let readable = || {
        own_nodes(observation)
            .filter(|(_, facts)| facts.subscription().is_some_and(|feed| feed.readable))
            .filter_map(|(_, facts)| facts.live())
    };
    let is_attached = |report: &NodeReport| {
        report
            .feed
            .subscription
            .as_ref()
            .is_some_and(|feed| feed.attached)
    };
    if readable().any(is_attached) {
        return None;
    }
    let closed_at = observation
        .cluster
        .sites
        .closure()
        .map(|closure| closure.last);
    let longest = own_reports(observation)
        .map(|report| report.last)
        .chain(closed_at)
        .max();
    let copies = readable()
        .filter(|report| Some(report.last) == longest)
        .count();
    (copies < 2).then(|| "the home site is unreachable, and no two nodes have every write".into())
}

/// The nodes that run on the volumes which the administrator asked to discard.
pub(crate) fn volumes_to_discard(
    observation: &Observation,
) -> impl Iterator<Item = (&String, &NodeFacts)> {
    let named = &observation.cluster.requests.site.discard;
    observation.replicas.iter().filter(move |(_, facts)| {
        // A report must be live: an older one may describe the volume of an earlier PVC.
        facts
            .live()
            .is_some_and(|report| named.contains(&report.node))
    })
}

/// A warning for each site certificate that is in use and expires soon. The operator renews the
/// Secret, but only the administrator can renew the other site's copy.
pub(crate) fn expiring_certificates(observation: &Observation) -> Vec<String> {
    let period = jiff::SignedDuration::from_hours(limits::SITE_CERTIFICATE_WARNING_DAYS * 24);
    let is_soon = |at: &jiff::Timestamp| at.duration_since(observation.wall) < period;
    let warning = |whose: &str, at: jiff::Timestamp| {
        format!(
            "the certificate of {whose} expires on {}: copy the renewed Secret with `kubectl \
             standby site-manifest --secret-only`",
            at.strftime("%F")
        )
    };
    let own =
        own_nodes(observation).filter_map(|(_, facts)| facts.subscription()?.certificate_expires);
    let own = own.min().filter(is_soon).map(|at| warning("this site", at));
    let others = observation
        .cluster
        .sites
        .listed()
        .iter()
        .filter_map(|site| {
            let in_use = subscribers(observation, &site.name)
                .filter_map(|subscriber| subscriber.certificate_expires);
            let at = in_use.min().filter(is_soon)?;
            Some(warning(&format!("site {}", site.name), at))
        });
    own.into_iter().chain(others).collect()
}
