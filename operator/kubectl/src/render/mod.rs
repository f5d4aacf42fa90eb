//! Renders documents as human-readable text. The current time is a parameter, so output is
//! deterministic.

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
pub use report::manifest;

use crate::document::{
    BackupsDocument, ChangeDocument, ListDocument, PlanDocument, ReportDocument, StatusDocument,
    WhyDocument,
};

/// A document with a human-readable form.
pub trait Render {
    /// Renders the document, ending with a newline.
    fn render(&self, now: Timestamp) -> String;
}

impl Render for StatusDocument {
    fn render(&self, now: Timestamp) -> String {
        cluster::status(self, now)
    }
}

impl Render for ListDocument<StatusDocument> {
    fn render(&self, now: Timestamp) -> String {
        cluster::clusters(&self.items, now)
    }
}

impl Render for PlanDocument {
    fn render(&self, _: Timestamp) -> String {
        plan::plan(self)
    }
}

impl Render for ListDocument<PlanDocument> {
    fn render(&self, _: Timestamp) -> String {
        render_each(&self.items, plan::plan) + &plan::upgrade(&self.items)
    }
}

impl Render for WhyDocument {
    fn render(&self, _: Timestamp) -> String {
        why::why(self)
    }
}

impl Render for ListDocument<WhyDocument> {
    fn render(&self, _: Timestamp) -> String {
        render_each(&self.items, why::why)
    }
}

impl Render for BackupsDocument {
    fn render(&self, now: Timestamp) -> String {
        backups::backups(self, now)
    }
}

impl Render for ChangeDocument {
    fn render(&self, _: Timestamp) -> String {
        change::change(self)
    }
}

impl Render for ReportDocument {
    fn render(&self, _: Timestamp) -> String {
        report::report(self)
    }
}

/// Renders each item, separated by blank lines.
fn render_each<T>(items: &[T], render: impl Fn(&T) -> String) -> String {
    if items.is_empty() {
        return NO_CLUSTER.to_owned();
    }
    items.iter().map(render).collect::<Vec<_>>().join("\n")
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
