//! Lists the public surface of a checkout: everything that users' manifests, scripts, dashboards
//! and programs can depend on. `tests/released.rs` compares it with the last release.
//!
//! The surface is read from files rather than from built binaries, so that any commit can be
//! listed without compiling it.

mod cli;
mod item;
mod json;
mod metrics;
mod rust_api;
mod schema;
mod source;

use std::path::Path;

use anyhow::Result;
use standby_api::reasons::{ConditionReason, EventReason, Fault};

pub use item::{Item, Surface};
use source::Source;

/// The sources of the node process. Each interface declares its own flags and metrics.
const NODE: [&str; 3] = ["node/src", "node/etcd/src", "node/zeo/src"];

/// Each other program with a command line, and the directory of its source.
const PROGRAMS: &[(&str, &str)] = &[
    ("operator", "operator/src"),
    ("plugin", "operator/kubectl/src"),
    ("xtask", "xtask/src"),
    // `cargo xtask` forwards its arguments to these three.
    ("xtask", "e2e/src/bin/standby-e2e.rs"),
    ("xtask sim", "operator/sim/src"),
    ("xtask model", "operator/model/src"),
];

/// The public surface of the checkout at `root`.
pub fn surface(root: &Path) -> Result<Surface> {
    let read = |path: &str| Source::read(&root.join(path));
    let mut items = schema::crds(&root.join("crds"))?;
    items.extend(schema::helm_values(&root.join("charts/standby"))?);
    items.extend(reasons());
    items.extend(rust_api::items(&read("operator/api/src")?));
    for (program, path) in PROGRAMS {
        items.extend(cli::items(program, &read(path)?)?);
    }
    let mut node = Source { files: Vec::new() };
    // Older checkouts lack some interfaces.
    for path in NODE.into_iter().filter(|path| root.join(path).exists()) {
        node.files.extend(read(path)?.files);
    }
    items.extend(cli::items("node", &node)?);
    items.extend(metrics::items(&node));
    items.extend(metrics::items(&read("operator/src")?));
    let plugin = read("operator/kubectl/src")?;
    items.extend(cli::exit_codes("plugin", &plugin));
    items.extend(json::derived("plugin", &plugin));
    items.extend(json::derived("xtask", &read("e2e/src")?));
    items.extend(json::derived("xtask", &read("node/store/examples")?));
    items.extend(json::literal("xtask sim", &read("operator/sim/src")?));
    items.extend(json::literal("xtask model", &read("operator/model/src")?));
    Ok(items.into_iter().collect())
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
    let conditions =
        ConditionReason::ALL.map(|reason| Item::new(format!("reason condition {reason}")));
    let faults = Fault::ALL.map(|fault| Item::new(format!("reason fault {fault}")));
    let events = EventReason::ALL.map(|reason| {
        let types = reason.types().iter().map(|kind| kind.as_str());
        Item::new(format!("reason event {reason}")).with_all(types)
    });
    conditions.into_iter().chain(faults).chain(events)
}
