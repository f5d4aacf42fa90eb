//! Renders documents as human-readable text. The current time is a parameter, so output is
//! deterministic.

mod access;
mod backups;
mod change;
mod cluster;
mod diagnosis;
mod locations;
mod plan;
mod report;
mod rewind;
mod table;
mod why;

use std::collections::BTreeMap;

use jiff::Timestamp;

pub use change::outcome;
pub(crate) use cluster::options;
pub use report::manifest;

use crate::document::{ListDocument, PlanDocument, WhyDocument};

/// A document with a human-readable form.
pub trait Render {
    /// Renders the document, ending with a newline.
    fn render(&self, now: Timestamp) -> String;
}

impl Render for ListDocument<PlanDocument> {
    fn render(&self, now: Timestamp) -> String {
        render_each(&self.items, now) + &plan::upgrade(&self.items)
    }
}

impl Render for ListDocument<WhyDocument> {
    fn render(&self, now: Timestamp) -> String {
        render_each(&self.items, now)
    }
}

/// Renders each item, separated by blank lines.
fn render_each(items: &[impl Render], now: Timestamp) -> String {
    if items.is_empty() {
        return NO_CLUSTER.to_owned();
    }
    let texts: Vec<String> = items.iter().map(|item| item.render(now)).collect();
    texts.join("\n")
}

/// The output for an empty list of clusters.
const NO_CLUSTER: &str = "No StandbyCluster found.\n";

/// Formats the pending one-time requests as one line. The others have lines of their own.
fn pending_requests(requests: &BTreeMap<String, String>) -> String {
    requests
        .iter()
        .filter(|(name, _)| !standby_api::orders::lasts(name))
        .map(|(name, value)| format!("{name} {value}"))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Formats an age as kubectl does: `42s`, `5m10s`, `3h`, `8d`.
#[must_use]
pub fn age(then: Timestamp, now: Timestamp) -> String {
    let seconds = now.duration_since(then).as_secs().max(0);
    let minutes = seconds / 60;
    let hours = seconds / 3_600;
    let days = seconds / 86_400;
    let two = |big: i64, unit: &str, small: i64, small_unit: &str| {
        if small == 0 {
            format!("{big}{unit}")
        } else {
            format!("{big}{unit}{small}{small_unit}")
        }
    };
    match seconds {
        0..120 => format!("{seconds}s"),
        120..600 => two(minutes, "m", seconds % 60, "s"),
        600..10_800 => format!("{minutes}m"),
        10_800..28_800 => two(hours, "h", minutes % 60, "m"),
        28_800..172_800 => format!("{hours}h"),
        172_800..691_200 => two(days, "d", hours % 24, "h"),
        _ => format!("{days}d"),
    }
}

#[cfg(test)]
mod tests;
