//! Strips numbers from messages to deduplicate Events and status writes.

use standby_api::{GroupNodeStatus, StandbyClusterStatus};

/// Removes the numbers from a message, so that messages that differ only in a duration or a count
/// compare equal. A number must be a separate word to be recognized.
#[must_use]
pub fn strip_numbers(text: &str) -> String {
    let words: Vec<&str> = text
        .split_whitespace()
        .filter(|word| !is_number(word))
        .collect();
    words.join(" ")
}

/// Whether a word is a number, ignoring surrounding punctuation. Pod names and dates are not.
fn is_number(word: &str) -> bool {
    let digits = word.trim_matches(|c: char| !c.is_ascii_digit());
    !digits.is_empty()
        && digits.chars().all(|c| c.is_ascii_digit() || c == '.')
        && !word.contains('-')
}

/// Whether two statuses differ in more than indexes and durations, so that the new one should be
/// written at once. Each write triggers a reconcile, so a status that changed on every reconcile
/// would be written in an endless loop.
#[must_use]
pub fn differs(one: &StandbyClusterStatus, other: &StandbyClusterStatus) -> bool {
    without_progress(one) != without_progress(other)
}

fn without_progress(status: &StandbyClusterStatus) -> StandbyClusterStatus {
    let mut status = status.clone();
    status.committed = None;
    for row in &mut status.nodes {
        row.applied_index = None;
        row.commit_index = None;
        row.lag = None;
        (row.slow_latency_micros, row.peer_latency_micros) = (None, None);
        row.reason = strip_numbers(&row.reason);
        row.promotable_reason = strip_numbers(&row.promotable_reason);
    }
    for row in &mut status.scrubs {
        row.progress_percent = row.progress_percent.and(Some(0));
    }
    for group in &mut status.replica_groups {
        (group.lag_ms, group.lag_bytes) = (None, None);
        group.message = strip_numbers(&group.message);
        group.nodes.iter_mut().for_each(clear_member_progress);
    }
    if let Some(site) = &mut status.site {
        (site.lag_ms, site.lag_bytes) = (None, None);
        site.nodes.iter_mut().for_each(clear_member_progress);
        for row in &mut site.sites {
            row.lag_bytes = None;
        }
    }
    if let Some(backup) = &mut status.backup {
        (backup.archived_index, backup.lag_ms, backup.stored_bytes) = (None, None, None);
        for range in &mut backup.restorable {
            range.until = range.from.clone();
        }
    }
    if let Some(mirror) = &mut status.mirror {
        (mirror.source_revision, mirror.revision) = (None, None);
        mirror.lag_ms = mirror.lag_ms.and(Some(0));
    }
    if let Some(upgrade) = status
        .rollout
        .as_mut()
        .and_then(|rollout| rollout.upgrade.as_mut())
    {
        upgrade.message = strip_numbers(&upgrade.message);
    }
    for condition in &mut status.conditions {
        condition.message = strip_numbers(&condition.message);
    }
    for step in &mut status.next {
        step.why = strip_numbers(&step.why);
    }
    for option in &mut status.options {
        option.cost = strip_numbers(&option.cost);
    }
    status.why = status.why.as_deref().map(strip_numbers);
    status.phase = status.phase.as_deref().map(strip_numbers);
    status
}

fn clear_member_progress(row: &mut GroupNodeStatus) {
    (row.lag_ms, row.lag_bytes) = (None, None);
    (row.applied_index, row.time) = (None, None);
    row.reason = strip_numbers(&row.reason);
}

#[cfg(test)]
mod tests;
