//! Lists the public surface of a checkout: everything that users' manifests, scripts and dashboards
//! can depend on. `tests/released.rs` compares it with the last release.
//!
//! The surface is read from files rather than from built binaries, so that a release can be
//! listed without compiling it.

mod cli;
mod item;
mod json;
mod metrics;
mod schema;
mod source;

use std::path::Path;

use anyhow::Result;
use standby_api::reasons::{
    BackupReason, ConditionReason, EventReason, Fault, GroupReason, Phase, RelayReason, SiteReason,
};

pub use item::{Item, Surface};
use source::Source;

/// The prefix of each chart's items, and its directory.
const CHARTS: [(&str, &str); 2] = [
    ("helm", "charts/standby"),
    ("helm standby-cluster", "charts/standby-cluster"),
];

/// The sources of the node process. Each interface declares its own flags and metrics.
const NODE: [&str; 8] = [
    "node/interface/src",
    "node/src",
    "node/archive/src",
    "node/etcd/src",
    "node/mirror/src",
    "node/relay/src",
    "node/zeo/src",
    "node/zeo/transfer/src",
];

/// The public surface of the checkout at `root`.
pub fn surface(root: &Path) -> Result<Surface> {
    let read = |path: &str| Source::read(&root.join(path));
    let mut items = schema::crds(&root.join("crds"))?;
    for (prefix, chart) in CHARTS {
        items.extend(schema::helm_values(prefix, &root.join(chart))?);
    }
    items.extend(reasons());
    let mut node = Source { files: Vec::new() };
    for path in NODE {
        node.files.extend(read(path)?.files);
    }
    items.extend(cli::items("node", &node)?);
    items.extend(metrics::items(&node));
    items.extend(json::derived("node", &node));
    let operator = read("operator/src")?;
    items.extend(cli::items("operator", &operator)?);
    items.extend(metrics::items(&operator));
    let mut plugin = read("operator/kubectl/src")?;
    items.extend(cli::exit_codes("plugin", &plugin));
    items.extend(json::derived("plugin", &plugin));
    // This library declares some of the plugin's flags.
    let transfer = read("node/zeo/transfer/src")?;
    plugin.files.extend(transfer.into_library_types());
    items.extend(cli::items("plugin", &plugin)?);
    items.extend(shared_texts(root)?);
    Ok(items.into_iter().collect())
}

/// The parts of messages that one program recognizes in another, as `string shared "TEXT"` items.
fn shared_texts(root: &Path) -> Result<Vec<Item>> {
    let source = Source::read(&root.join("node/core/src/texts.rs"))?;
    let texts = source.items().flat_map(source::string_constants);
    Ok(texts
        .map(|text| Item::new(format!("string shared {text:?}")))
        .collect())
}

/// Every string literal of the operator and the plugin, as a `string PROGRAM TEXT` item.
///
/// Metric label values and document kinds are plain literals that nothing marks as public, so the
/// released list names them one by one.
pub fn strings(root: &Path) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for (program, path) in [
        ("operator", "operator/src"),
        ("operator", "operator/core/src"),
        ("plugin", "operator/kubectl/src"),
    ] {
        let literals = Source::read(&root.join(path))?.string_literals();
        items.extend(
            literals
                .iter()
                .map(|text| Item::new(format!("string {program} {text}"))),
        );
    }
    Ok(items)
}

/// The reasons and faults of the `standby-api` that this crate is built with.
fn reasons() -> impl Iterator<Item = Item> {
    let conditions = (ConditionReason::ALL
        .map(ConditionReason::as_str)
        .into_iter())
    .chain(Phase::ALL.map(Phase::as_str))
    .chain(BackupReason::ALL.map(BackupReason::as_str))
    .chain(GroupReason::ALL.map(GroupReason::as_str))
    .chain(RelayReason::ALL.map(RelayReason::as_str))
    .chain(SiteReason::ALL.map(SiteReason::as_str))
    .map(|reason| Item::new(format!("reason condition {reason}")));
    let faults = Fault::ALL.map(|fault| Item::new(format!("reason fault {fault}")));
    let events = EventReason::ALL.iter().map(|reason| {
        let types = reason.types().iter().map(|kind| kind.as_str());
        Item::new(format!("reason event {reason}")).with_all(types)
    });
    conditions.chain(faults).chain(events)
}
