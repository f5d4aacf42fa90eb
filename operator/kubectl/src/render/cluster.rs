//! Renders `status`: one cluster in full, or one line per cluster.

use jiff::Timestamp;
use standby_api::backup::CONDITION_BACKED_UP;
use standby_api::migration::MirrorStatus;
use standby_api::profile::Snippet;
use standby_api::site::SiteRole;
use standby_api::{
    DataLoss, FailoverStatus, NodeStatus, OptionStatus, OrderStatus, ScrubStatus,
    StandbyClusterStatus, names,
};

use super::table::{NONE, or_none, pairs, section, table, yes_no};
use super::{NO_CLUSTER, Render, access, age, backups, locations, pending_requests};
use crate::cluster::condition;
use crate::document::{Header, ListDocument, OperatorDocument, StatusDocument};
use crate::request::command;
use crate::text::one_line;

/// The action of each option that names data to start from.
const ACTION_START: &str = "start";

/// One cluster in full.
impl Render for StatusDocument {
    fn render(&self, now: Timestamp) -> String {
        let status = &self.status;
        let mut sections = vec![summary(self, now)];
        sections.extend(conditions(status, now));
        sections.extend(nodes(self, now));
        sections.extend(locations::groups(&status.replica_groups));
        sections.extend(locations::nodes(status));
        let site = status.site.as_ref();
        sections.extend(site.and_then(|site| locations::sites(&site.sites)));
        sections.extend(scrubs(&status.scrubs, now));
        sections.extend(self.clients.iter().map(snippet));
        sections.extend(options(&self.header, &status.options));
        sections.extend(failovers(&status.failovers, now));
        sections.extend(requests(&status.orders, now));
        sections.extend(losses(&status.data_loss, now));
        sections.join("\n")
    }
}

/// One line for each cluster.
impl Render for ListDocument<StatusDocument> {
    fn render(&self, now: Timestamp) -> String {
        if self.items.is_empty() {
            return NO_CLUSTER.to_owned();
        }
        let rows = self.items.iter().map(|document| {
            let status = &document.status;
            let epoch = status.epoch.map(|epoch| epoch.to_string());
            let created = document.created.map(|then| age(then, now));
            vec![
                document.header.namespace.clone(),
                document.header.name.clone(),
                condition_status(status, names::CONDITION_READY),
                or_none(status.phase.as_deref()),
                or_none(status.primary.as_deref()),
                or_none(status.synchronous_standby.as_deref()),
                or_none(status.nodes_ready.as_deref()),
                condition_status(status, names::CONDITION_SAFE),
                condition_status(status, CONDITION_BACKED_UP),
                or_none(epoch.as_deref()),
                or_none(created.as_deref()),
            ]
        });
        let columns = [
            "NAMESPACE",
            "NAME",
            "READY",
            "STATUS",
            "PRIMARY",
            "SYNC-STANDBY",
            "REPLICAS",
            "SAFE",
            "BACKED-UP",
            "EPOCH",
            "AGE",
        ];
        table(&columns, rows)
    }
}

fn condition_status(status: &StandbyClusterStatus, kind: &str) -> String {
    let found = condition(status, kind);
    or_none(found.map(|condition| condition.status.as_str()))
}

fn summary(document: &StatusDocument, now: Timestamp) -> String {
    let desired = &document.desired;
    let status = &document.status;
    let instances = match desired.instances {
        1 => "1 instance".to_owned(),
        more => format!("{more} instances"),
    };
    let what = format!(
        "{}: {:?}, {instances}, {:?}, failover {:?}",
        document.header.full_name(),
        desired.interface,
        desired.durability,
        desired.failover_mode,
    );
    let mut rows = vec![("Cluster", what)];
    rows.extend(headline(status.phase.as_deref(), status.why.as_deref()));
    rows.extend(status.site.iter().flat_map(locations::site_summary));
    if status
        .site
        .as_ref()
        .is_none_or(|site| site.role == SiteRole::Home)
    {
        rows.push(("View", view(status)));
    }
    rows.push(("Nodes ready", or_none(status.nodes_ready.as_deref())));
    let addresses = &document.addresses;
    rows.push(("Services", addresses.services.join(", ")));
    if !addresses.endpoints.is_empty() {
        rows.push(("Endpoints", addresses.endpoints.join(",")));
    }
    rows.extend(access::rows(&document.access, &document.header.namespace));
    rows.extend(access::users(&status.users));
    let backup = status.backup.as_ref();
    rows.extend(backup.map(|backup| ("Backup", backups::summary(backup, now))));
    rows.extend(status.mirror.iter().flat_map(|mirrored| mirror(mirrored)));
    rows.extend(operators(document.operators.as_deref(), now).map(|text| ("Operator", text)));
    if desired.paused {
        let text = "yes: the operator changes nothing, and failover is disabled";
        rows.push(("Paused", text.into()));
    }
    if desired.hibernated {
        let text = "yes: `kubectl standby wake` starts it again";
        rows.push(("Hibernated", text.into()));
    }
    if !desired.fenced.is_empty() {
        rows.push(("Fenced", desired.fenced.join(", ")));
    }
    let pending = pending_requests(&document.requests);
    if !pending.is_empty() {
        rows.push(("Requested", pending));
    }
    if !document.current && status.observed_generation > Some(0) {
        let text = "the spec has changed since the operator last reconciled it";
        rows.push(("Note", text.into()));
    }
    pairs(rows)
}

/// The rows for `status.phase` and `status.why`.
pub(super) fn headline(phase: Option<&str>, why: Option<&str>) -> Vec<(&'static str, String)> {
    let phase = phase.unwrap_or("not reconciled by the operator yet");
    let why = why.map(|why| ("Why", why.to_owned()));
    Vec::from_iter([("Status", phase.to_owned())].into_iter().chain(why))
}

fn mirror(status: &MirrorStatus) -> impl Iterator<Item = (&'static str, String)> {
    let lag = status.lag_revisions().zip(status.lag_ms);
    let parts = [
        Some(format!("{:?}", status.phase)),
        status
            .source_version
            .as_ref()
            .map(|version| format!("etcd {version}")),
        status
            .revision
            .map(|revision| format!("revision {revision}")),
        lag.map(|(revisions, ms)| format!("{revisions} revisions and {ms} ms behind")),
        status
            .pause_ms
            .map(|pause| format!("writes paused for {pause} ms")),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    let thaw = status
        .thaw_command
        .clone()
        .map(|command| ("Manual thaw", command));
    [("Mirror", parts.join("; "))].into_iter().chain(thaw)
}

fn view(status: &StandbyClusterStatus) -> String {
    let (Some(epoch), Some(primary)) = (status.epoch, &status.primary) else {
        return "none recorded".into();
    };
    if status.synchronous.is_empty() {
        return format!("epoch {epoch}: primary {primary}, no synchronous standby");
    }
    format!(
        "epoch {epoch}: primary {primary}, synchronous {}",
        status.synchronous.join(", ")
    )
}

/// Describes the leader of each Lease; there are several if Helm releases divide the namespaces
/// between them. `None` if the Leases could not be listed.
fn operators(operators: Option<&[OperatorDocument]>, now: Timestamp) -> Option<String> {
    let operators = operators?;
    let warning = "this status may be stale, and no failover can happen";
    if operators.is_empty() {
        return Some(format!("NO LEADER: {warning}"));
    }
    let describe = |operator: &OperatorDocument| {
        let namespace = &operator.namespace;
        if operator.is_leader {
            let holder = or_none(operator.holder.as_deref());
            return format!("{namespace}/{holder} is the leader");
        }
        let renewed = operator.renewed;
        let since = renewed.map_or_default(|last| format!(" for {}", age(last, now)));
        format!("{namespace}: NO LEADER{since}: {warning}")
    };
    let described: Vec<String> = operators.iter().map(describe).collect();
    Some(described.join("; "))
}

fn conditions(status: &StandbyClusterStatus, now: Timestamp) -> Option<String> {
    let rows = status.conditions.iter().map(|condition| {
        vec![
            condition.type_.clone(),
            condition.status.clone(),
            condition.reason.clone(),
            age(condition.last_transition_time.0, now),
            condition.message.clone(),
        ]
    });
    section(&["CONDITION", "STATUS", "REASON", "SINCE", "MESSAGE"], rows)
}

fn nodes(document: &StatusDocument, now: Timestamp) -> Option<String> {
    let row = |node: &NodeStatus| {
        let role = node.role.as_str();
        let fenced = document.desired.fenced.contains(&node.name);
        let since = node.since.as_ref().map(|since| age(since.0, now));
        let lag = node.lag.map(|lag| lag.to_string());
        vec![
            node.name.clone(),
            if fenced {
                format!("{role}, fenced")
            } else {
                role.to_owned()
            },
            yes_no(node.healthy),
            or_none(since.as_deref()),
            or_none(lag.as_deref()),
            or_none(node.host.as_deref()),
            or_none(node.zone.as_deref()),
            yes_no(node.promotable),
            node.reason.clone(),
        ]
    };
    let columns = [
        "NODE",
        "ROLE",
        "HEALTHY",
        "SINCE",
        "LAG",
        "HOST",
        "ZONE",
        "PROMOTABLE",
        "REASON",
    ];
    section(&columns, document.status.nodes.iter().map(row))
}

fn scrubs(scrubs: &[ScrubStatus], now: Timestamp) -> Option<String> {
    let rows = scrubs.iter().map(|scrub| {
        let progress = scrub.progress_percent.map(|percent| format!("{percent}%"));
        vec![
            scrub.name.clone(),
            or_none(progress.as_deref()),
            backups::ago(scrub.last_clean_time.as_ref(), now),
            yes_no(scrub.damaged),
            backups::ago(scrub.last_damage_time.as_ref(), now),
            scrub.findings.join("; "),
        ]
    });
    let columns = [
        "SCRUB",
        "PROGRESS",
        "LAST-CLEAN",
        "DAMAGED",
        "LAST-DAMAGE",
        "FINDINGS",
    ];
    section(&columns, rows)
}

fn snippet(snippet: &Snippet) -> String {
    let access = if snippet.read_only {
        "read-only"
    } else {
        "read-write"
    };
    let note = snippet.note.as_ref();
    let note = note.map_or_default(|note| format!(" ({note})"));
    let heading = format!("{}, {access}{note}:\n", snippet.format);
    let lines = snippet.text.lines().map(|line| format!("  {line}\n"));
    std::iter::once(heading).chain(lines).collect()
}

/// Renders the administrator's options, or `None` if no intervention is needed.
pub(crate) fn options(header: &Header, options: &[OptionStatus]) -> Option<String> {
    if options.is_empty() {
        return None;
    }
    let is_start = options.iter().all(|option| option.action == ACTION_START);
    let title = if is_start {
        "The cluster starts once you choose its data. Options:\n"
    } else {
        "Manual intervention is needed. Options:\n"
    };
    let mut lines = vec![title.to_owned()];
    for (number, option) in (1..).zip(options) {
        let node = option.node.as_deref().unwrap_or_default();
        let what = if is_start {
            number.to_string()
        } else {
            format!("{} {node}", option.action)
        };
        lines.push(format!(
            "  {}: {}\n",
            what.trim_end(),
            one_line(&option.cost)
        ));
        // Prefer the plugin's command; the operator's version needs only plain kubectl.
        let command = command(&header.full_name(), option);
        let command = command.or_else(|| option.command.as_deref().map(one_line));
        lines.extend(command.map(|command| format!("      {command}\n")));
    }
    Some(lines.concat())
}

fn failovers(failovers: &[FailoverStatus], now: Timestamp) -> Option<String> {
    let ms = |time: Option<i64>| time.map_or(NONE.to_owned(), |ms| format!("{ms}ms"));
    let rows = failovers.iter().map(|failover| {
        vec![
            failover.epoch.to_string(),
            age(failover.time.0, now),
            failover.from.clone(),
            failover.to.clone(),
            failover.fault.clone(),
            ms(failover.steps.detected_ms),
            ms(failover.steps.view_recorded_ms),
            ms(failover.steps.announced_ms),
            ms(failover.steps.promoted_ms),
            ms(failover.steps.synchronous_again_ms),
            ms(failover.total_ms),
            ms(failover.unavailable_ms),
        ]
    });
    let columns = [
        "FAILOVER",
        "AGO",
        "FROM",
        "TO",
        "FAULT",
        "DETECTED",
        "RECORDED",
        "PUBLISHED",
        "PROMOTED",
        "SYNCHRONOUS",
        "TOTAL",
        "UNAVAILABLE",
    ];
    section(&columns, rows)
}

fn requests(requests: &[OrderStatus], now: Timestamp) -> Option<String> {
    let rows = requests.iter().map(|request| {
        vec![
            request.order.clone(),
            format!("{:?}", request.outcome),
            age(request.time.0, now),
            request.value.clone(),
            request.reason.clone(),
        ]
    });
    section(&["REQUEST", "OUTCOME", "AGO", "VALUE", "REASON"], rows)
}

fn losses(losses: &[DataLoss], now: Timestamp) -> Option<String> {
    let rows = losses.iter().map(|loss| {
        let up_to = loss
            .loses_up_to
            .map_or_else(String::new, |index| format!(", known up to {index}"));
        vec![
            loss.epoch.to_string(),
            age(loss.time.0, now),
            loss.node.clone(),
            format!("after {}{up_to}", loss.from),
            loss.by.clone(),
            loss.why.clone(),
        ]
    });
    let columns = ["DATA-LOSS", "AGO", "PROMOTED", "LOST", "BY", "WHY"];
    section(&columns, rows)
}
