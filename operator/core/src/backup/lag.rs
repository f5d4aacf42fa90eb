//! Measures the archive's lag from outside: by the nodes' commit index and the operator's clock.

use standby_core::{Index, Micros};

use super::Inputs;
use super::limits::LAG_SAMPLES_MAX;
use crate::model::saturating_i64;

/// When each commit index that is not archived yet was first seen, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct LagMeter(Vec<(Index, Micros)>);

impl LagMeter {
    /// The age of the oldest write that is not archived, in milliseconds. `None` without a base
    /// backup.
    pub(super) fn measure(&mut self, inputs: Inputs<'_>, archived: Option<i64>) -> Option<i64> {
        let archived = Index(archived?.unsigned_abs());
        let samples = &mut self.0;
        let now = inputs.moment.now;
        let primary = inputs.observation.live_primary();
        if let Some(commit) = primary
            .filter(|primary| primary.serving)
            .map(|primary| primary.commit)
        {
            // A forced promotion gives the lost indexes to new writes.
            samples.retain(|(index, _)| *index <= commit);
            if samples.last().is_none_or(|(index, _)| *index < commit) {
                samples.push((commit, now));
            }
        }
        samples.retain(|(index, _)| *index > archived);
        if samples.len() > LAG_SAMPLES_MAX {
            // Merging neighbors into the later index and the earlier time never understates the lag.
            let merge = |pair: &[(Index, Micros)]| (pair[pair.len() - 1].0, pair[0].1);
            *samples = samples.chunks(2).map(merge).collect();
        }
        let oldest = samples.first().map_or(now, |(_, seen)| *seen);
        Some(saturating_i64(now.since(oldest).as_millis()))
    }
}
