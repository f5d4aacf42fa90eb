//! Makes the summaries of archives safe to report. Their IDs and origins come from the store, which
//! anybody with access can write.

use standby_core::lineage::{ArchiveSummary, Survey};

use crate::fingerprint::fingerprint;
use crate::format::names::is_cluster_id;
use crate::limits::{FINGERPRINT_BYTES_MAX, SURVEY_BYTES_MAX, SURVEY_PROBLEM_CHARS};

/// Replaces an ID that a command must not contain, and a fingerprint that no release writes.
pub(crate) fn sanitize(summary: &mut ArchiveSummary) {
    if !is_cluster_id(&summary.id) {
        summary.id = format!("invalid-{}", fingerprint(&summary.id));
        summary.problem = Some("the name of its directory is not a valid cluster ID".to_owned());
    }
    let origin = summary.origin.as_mut();
    if let Some(source) = origin.and_then(|origin| origin.source.as_mut())
        && json_bytes(source) > FINGERPRINT_BYTES_MAX + 2
    {
        *source = fingerprint(source);
    }
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    let json = serde_json::to_vec(value).expect("plain structs serialize to JSON");
    json.len()
}

fn shorten_problems(survey: &mut Survey, chars: usize) {
    let archives = survey.archives.iter_mut();
    for problem in archives.filter_map(|archive| archive.problem.as_mut()) {
        if problem.chars().count() > chars {
            *problem = problem
                .chars()
                .take(chars - 3)
                .chain("...".chars())
                .collect();
        }
    }
}

/// Shortens a survey of sanitized archives to [`SURVEY_BYTES_MAX`]. The ends of the problems go first,
/// and then the oldest bootstrap keys.
pub(crate) fn fit(mut survey: Survey) -> Survey {
    let mut excess = json_bytes(&survey).saturating_sub(SURVEY_BYTES_MAX);
    if excess > 0 {
        shorten_problems(&mut survey, SURVEY_PROBLEM_CHARS);
        excess = json_bytes(&survey).saturating_sub(SURVEY_BYTES_MAX);
    }
    let archives = survey.archives.iter_mut();
    let origins = archives.filter_map(|archive| archive.origin.as_mut());
    let mut lists: Vec<_> = origins.map(|origin| &mut origin.bootstraps).collect();
    while excess > 0
        && let Some(longest) = lists.iter_mut().max_by_key(|keys| keys.len())
        && !longest.is_empty()
    {
        excess = excess.saturating_sub(json_bytes(&longest.remove(0)) + 1);
    }
    if excess > 0 {
        // A character has up to four bytes.
        shorten_problems(&mut survey, SURVEY_PROBLEM_CHARS / 4);
    }
    survey
}

#[cfg(test)]
mod tests;
