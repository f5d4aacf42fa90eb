//! What a new cluster starts from (B11).
//!
//! Before its first view, a resource gathers [`findings`]: the nodes report the retained volumes, one pod
//! lists the archives under the name, and another reads the source of `spec.bootstrap`. One [`decision`]
//! follows from them. It is made again in every pass until the cluster has started, so no state is
//! needed beyond the pods, which stay until then. The [`origin`] that it implies is recorded on the PVCs
//! before the first view, and the archiver copies it into the archive. The next survey reads both.

mod decision;
mod findings;
mod offers;
mod origin;

use self::findings::Findings;
pub(crate) use self::findings::{is_retained, survey_result, survey_subject};
pub(crate) use self::origin::{is_recorded, recordable, stored_origin};
use crate::model::{Observation, Start, StartVerdict};

/// Decides what the cluster starts from, if it has yet to start.
pub(crate) fn evaluate(observation: &Observation) -> Start {
    let findings = observation.is_new().then(|| Findings::gather(observation));
    let Some(findings) = findings.filter(|findings| !findings.has_own_archive()) else {
        return Start {
            record: origin::of_started(observation),
            ..Start::default()
        };
    };
    let (verdict, why) = decision::decide(&findings);
    let mut start = Start {
        verdict,
        why,
        is_chosen: findings.choice.is_some(),
        surveys: decision::surveys(&findings),
        ..Start::default()
    };
    match &start.verdict {
        StartVerdict::From(candidate) => {
            (start.record, start.jump) = origin::of_new(observation, &findings, candidate);
        }
        _ => start.offers = offers::list(&findings),
    }
    start
}
