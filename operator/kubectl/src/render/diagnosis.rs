//! The tables of `usage` and `top`.

use jiff::Timestamp;
use standby_api::Interface;
use standby_diagnosis::top::{Load, Row, Table};
use standby_diagnosis::usage::{Size, Usage};

use super::table::{NONE, or_none, pairs, section};
use super::{Render, locations};
use crate::diagnosis::{TopDocument, UsageDocument};
use crate::text::one_line;

/// The width of a bar that stands for the whole.
const BAR_CELLS: u64 = 24;
/// The name of the row that sums up all that are not listed.
const REST: &str = "(others)";

pub(super) fn bytes(bytes: u64) -> String {
    locations::bytes(i64::try_from(bytes).ok())
}

/// `part` of `whole` in steps of `1 / scale`, rounded.
fn scaled(part: u64, whole: u64, scale: u64) -> usize {
    let part = u128::from(part.min(whole));
    let whole = u128::from(whole.max(1));
    usize::try_from((part * u128::from(scale) + whole / 2) / whole).unwrap_or(0)
}

/// Shows `part` of `whole` as a percentage and a bar. Within the bar, the amount `solid` is dark.
fn bar(solid: u64, part: u64, whole: u64) -> String {
    let dark_cells = scaled(solid, whole, BAR_CELLS);
    let light_cells = scaled(part, whole, BAR_CELLS).saturating_sub(dark_cells);
    let percent = scaled(part, whole, 100);
    format!(
        "{percent:3}% {}{}",
        "█".repeat(dark_cells),
        "░".repeat(light_cells)
    )
}

/// Joins the sections that have any text.
pub(super) fn sections(sections: impl IntoIterator<Item = String>) -> String {
    let sections: Vec<_> = sections
        .into_iter()
        .filter(|section| !section.is_empty())
        .collect();
    sections.join("\n")
}

pub(super) fn table_if_any(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    section(header, rows).unwrap_or_default()
}

pub(super) fn warnings(texts: impl Iterator<Item = String>) -> String {
    let lines = texts.flat_map(|text| ["warning: ".to_owned(), one_line(&text), "\n".to_owned()]);
    lines.collect()
}

impl UsageDocument {
    fn summary(&self, keys: &str) -> String {
        let Usage { total, .. } = &self.usage;
        let position = match (self.usage.revision, &self.usage.last_transaction) {
            (Some(revision), _) => format!("revision {revision}"),
            (None, tid) => format!("transaction {}", or_none(tid.as_deref())),
        };
        let used = self.usage.database_bytes;
        let quota = self.usage.quota_bytes.map_or_default(|quota| {
            let percent = u128::from(used) * 100 / u128::from(quota.max(1));
            format!(", {percent}% of the quota of {}", bytes(quota))
        });
        let name = self.header.full_name();
        let node = &self.node;
        let live = bytes(total.live_bytes);
        let history = bytes(total.history_bytes);
        let versions = total.history_versions;
        pairs([
            ("Cluster", format!("{name}, read on {node} at {position}")),
            ("Database", bytes(used) + &quota),
            ("Live █", format!("{live} in {} {keys}", total.keys)),
            ("History ░", format!("{history} in {versions} versions")),
        ])
    }
}

impl Render for UsageDocument {
    fn render(&self, _: Timestamp) -> String {
        let (group, keys) = match self.interface {
            Interface::Zeo => ("CLASS", "OBJECTS"),
            Interface::Etcd => ("PREFIX", "KEYS"),
        };
        let usage = &self.usage;
        let groups = usage.groups.iter().map(|group| (&*group.name, group.size));
        let rest = (usage.rest != Size::default()).then_some((REST, usage.rest));
        let groups = groups.chain(rest).map(|(name, size)| {
            vec![
                name.to_owned(),
                size.keys.to_string(),
                bytes(size.live_bytes),
                bytes(size.history_bytes),
                bar(size.live_bytes, size.bytes(), usage.total.bytes()),
            ]
        });
        let largest = usage
            .largest
            .iter()
            .map(|key| vec![key.name.clone(), bytes(key.bytes)]);
        let rewritten = usage
            .most_rewritten
            .iter()
            .map(|key| vec![key.name.clone(), key.versions.to_string(), bytes(key.bytes)]);
        let tenants = usage.tenants.iter().map(|tenant| {
            vec![
                tenant.user.clone(),
                bytes(tenant.disk_bytes),
                bytes(tenant.memory_bytes),
                bytes(tenant.used_bytes),
                bytes(tenant.quota_bytes),
                bar(tenant.used_bytes, tenant.used_bytes, tenant.quota_bytes),
            ]
        });
        sections([
            self.summary(&keys.to_lowercase()),
            table_if_any(
                &["TENANT", "STORED", "KEY MEMORY", "USAGE", "QUOTA", "FULL"],
                tenants,
            ),
            table_if_any(&[group, keys, "LIVE", "HISTORY", "SHARE"], groups),
            table_if_any(&["LARGEST", "LIVE"], largest),
            table_if_any(&["MOST REWRITTEN", "VERSIONS", "HISTORY"], rewritten),
            warnings(usage.warnings.iter().cloned()),
        ])
    }
}

/// A column of figures in a table of `top`.
#[derive(Clone, Copy)]
struct Column {
    title: &'static str,
    cell: fn(&Load) -> String,
}

impl Column {
    const fn new(title: &'static str, cell: fn(&Load) -> String) -> Self {
        Self { title, cell }
    }
}

const CALLS: Column = Column::new("CALLS", |load| load.calls.to_string());
const IN: Column = Column::new("IN", |load| bytes(load.received_bytes));
const OUT: Column = Column::new("OUT", |load| bytes(load.sent_bytes));
const TIME: Column = Column::new("TIME", |load| format!("{} ms", load.micros / 1_000));
const FAILED: Column = Column::new("FAILED", |load| load.failures.to_string());
// ZEO reports the time for which the commit lock was held, and its failures are conflicts.
const LOCKED: Column = Column::new("LOCK HELD", TIME.cell);
const CONFLICTS: Column = Column::new("CONFLICTS", FAILED.cell);

/// Renders a table whose rows start with the cells of `names`, for which `titles` are the headers.
fn loads(
    rows: &Table,
    titles: &[&'static str],
    names: impl Fn(&Row) -> Vec<String>,
    columns: &[Column],
) -> String {
    let total = rows.total();
    let mut header = titles.to_vec();
    header.extend(columns.iter().map(|column| column.title).chain(["SHARE"]));
    let mut rest = vec![NONE.to_owned(); titles.len()];
    REST.clone_into(&mut rest[0]);
    let rest = (rows.rest != Load::default()).then_some((rest, rows.rest));
    let listed = rows.rows.iter().map(|row| (names(row), row.load));
    let rows = listed.chain(rest).map(|(mut cells, load)| {
        cells.extend(columns.iter().map(|column| (column.cell)(&load)));
        let (part, whole) = match load.share(&total) {
            // The table of conflicts counts nothing but failures.
            0 if total.calls == 0 => (load.failures, total.failures),
            share => (share, 1_000),
        };
        cells.push(bar(part, part, whole));
        cells
    });
    table_if_any(&header, rows)
}

impl Render for TopDocument {
    fn render(&self, _: Timestamp) -> String {
        let report = &self.report;
        let cluster = self.header.full_name();
        let nodes = self.nodes.join(", ");
        let seconds = format!("{}.{}", report.millis / 1_000, report.millis % 1_000 / 100);
        let name = |row: &Row| vec![row.name.clone()];
        let client = |row: &Row| {
            let pod = self.pods.get(&row.name).map(String::as_str);
            vec![row.name.clone(), or_none(pod), or_none(row.user.as_deref())]
        };
        let tables = if self.interface == Interface::Zeo {
            let columns = [CALLS, IN, OUT, LOCKED, CONFLICTS];
            vec![
                loads(
                    &report.clients,
                    &["CLIENT", "POD", "LABEL"],
                    client,
                    &columns,
                ),
                loads(&report.groups, &["CLASS"], name, &[CALLS, IN, OUT]),
                loads(&report.conflicts, &["CLASS"], name, &[CONFLICTS]),
                loads(&report.methods, &["METHOD"], name, &[CALLS]),
            ]
        } else {
            let columns = [CALLS, IN, OUT, TIME, FAILED];
            let tenants = report.tenants.iter().map(|tenant| {
                vec![
                    tenant.user.clone(),
                    tenant.connections.to_string(),
                    bytes(tenant.stream_bytes),
                    bytes(tenant.bytes),
                ]
            });
            vec![
                loads(
                    &report.clients,
                    &["CLIENT", "POD", "USER"],
                    client,
                    &columns,
                ),
                table_if_any(
                    &["TENANT", "CONNECTIONS", "WATCHES AND STREAMS", "ALL MEMORY"],
                    tenants,
                ),
                loads(&report.groups, &["PREFIX"], name, &columns),
                loads(&report.methods, &["METHOD"], name, &columns),
            ]
        };
        let missing = self
            .missing
            .iter()
            .map(|(node, why)| format!("{node} is left out: {why}"));
        let summary = one_line(&format!("{cluster}: {seconds} s on {nodes}")) + "\n";
        let mut parts = vec![summary];
        parts.extend(tables);
        parts.push(warnings(missing));
        sections(parts)
    }
}
