//! Describes each candidate to the user: its last write, what it lacks, and what choosing it deletes.

use jiff::Timestamp;
use standby_core::lineage::{ArchiveSummary, Writer};

use super::findings::{Findings, Lookup, Request, Volumes};
use super::origin::goes_back;
use crate::model::Offer;
use crate::spec::requests::Candidate;

const REPLICATE: &str =
    "if another site is the home, set spec.replicaOf to replicate it: loses nothing";

/// The candidates that can be chosen, best first.
pub(super) fn list(found: &Findings<'_>) -> Vec<Offer> {
    let volumes = found
        .volumes
        .as_ref()
        .filter(|volumes| !volumes.are_empty());
    let archives = found
        .heads()
        .rev()
        .filter(|archive| archive.problem.is_none());
    let mut offers =
        Vec::from_iter(archives.filter_map(|archive| offer_archive(found, archive, volumes)));
    if let Some(volumes) = volumes {
        let is_best = volumes.has_complete && found.ahead_of(volumes).next().is_none();
        offers.insert(
            if is_best { 0 } else { offers.len() },
            offer_volumes(found, volumes),
        );
    }
    let everything = || lacking(found, volumes, found.heads());
    let source = found.source.found();
    let is_readable = source.is_some_and(|source| source.fingerprint.is_some());
    let is_gone = source.is_some() && !is_readable;
    if found.request().is_some() && (is_readable || (volumes.is_none() && !is_gone)) {
        let last_write = source.and_then(|source| source.last_write_ms);
        let time =
            last_write.map_or_default(|ms| format!(" (its source's {})", last_write_at(Some(ms))));
        let cost = describe(
            &format!("carry out spec.bootstrap{time}"),
            &everything(),
            volumes.is_some(),
        );
        offers.push(offer(Candidate::Bootstrap, cost));
    }
    // Starting empty is never worth deleting data.
    if volumes.is_none() {
        offers.push(offer(
            Candidate::Empty,
            describe("start without data", &everything(), false),
        ));
    }
    let is_demoted =
        |archive: &ArchiveSummary| archive.origin.iter().any(|origin| origin.is_demoted);
    if volumes.is_some_and(|volumes| found.is_demoted(volumes)) || found.heads().any(is_demoted) {
        let cost = REPLICATE.to_owned();
        offers.insert(
            0,
            Offer {
                candidate: None,
                cost,
            },
        );
    }
    offers
}

fn offer(candidate: Candidate, cost: String) -> Offer {
    let candidate = Some(candidate);
    Offer { candidate, cost }
}

fn offer_volumes(found: &Findings<'_>, volumes: &Volumes) -> Offer {
    let mut lacks = lacking(found, None, found.ahead_of(volumes));
    let is_unchanged = matches!(found.has_source_moved(), Lookup::Found(false));
    match found.request_state() {
        Request::Met => {}
        Request::MetThen if is_unchanged => {}
        Request::MetThen => {
            lacks.push("any later writes of the source of spec.bootstrap".to_owned());
        }
        Request::New | Request::Doubtful => lacks.push("the data of spec.bootstrap".to_owned()),
    }
    if found.is_demoted(volumes) {
        lacks.push("the writes of the other site, and BOTH SITES then accept writes".to_owned());
    } else if volumes.are_copies || (volumes.last.is_some() && !volumes.has_complete) {
        lacks.push("an unknown number of writes that only other volumes had".to_owned());
    }
    let mut cost = describe(
        &format!("start from {}", name_volumes(volumes)),
        &lacks,
        false,
    );
    if goes_back(found, volumes) {
        cost += "; the revision jumps, so clients drop their caches";
    }
    if found
        .archive_of(volumes)
        .is_some_and(|own| own.writer == Writer::Running)
    {
        cost += "; give it another spec.backup.store.url first, or it stops the original's backups";
    }
    offer(Candidate::Volumes, cost)
}

fn offer_archive(
    found: &Findings<'_>,
    archive: &ArchiveSummary,
    volumes: Option<&Volumes>,
) -> Option<Offer> {
    let others = found.heads().filter(|other| other.id != archive.id);
    let mut lacks = lacking(
        found,
        volumes.filter(|volumes| !volumes.are_within(archive)),
        others,
    );
    if archive.writer == Writer::Running {
        lacks.push("the next writes of the cluster that still runs".to_owned());
    } else if archive.is_hibernated() {
        lacks.push("the next writes of the hibernated cluster, if it still exists".to_owned());
    } else if archive.origin.iter().any(|origin| origin.is_demoted) {
        lacks.push("the writes of the other site, and BOTH SITES then accept writes".to_owned());
    } else {
        lacks.push("any writes that were never archived".to_owned());
    }
    let cost = describe(
        &format!("restore {}", name_archive(archive)),
        &lacks,
        volumes.is_some(),
    );
    Some(offer(Candidate::archive(&archive.id)?, cost))
}

/// Names the writes of `volumes`, of `archives`, and of those archives that the survey could not describe.
fn lacking<'a>(
    found: &Findings<'_>,
    volumes: Option<&Volumes>,
    archives: impl Iterator<Item = &'a ArchiveSummary>,
) -> Vec<String> {
    let names = volumes
        .map(name_volumes)
        .into_iter()
        .chain(archives.map(name_archive));
    let mut lacks = Vec::from_iter(names.map(|name| format!("writes of {name}")));
    if found.archives.found().is_none() {
        lacks.push("whatever newer writes the store holds".to_owned());
    }
    if found.omitted() > 0 {
        lacks.push(format!("the writes of {} older archives", found.omitted()));
    }
    lacks
}

fn describe(action: &str, lacks: &[String], deletes_volumes: bool) -> String {
    let deletion = if deletes_volumes {
        ", and DELETE the retained volumes"
    } else {
        ""
    };
    match lacks {
        [] => format!("{action}{deletion}: lacks no write that is known"),
        _ => format!("{action}{deletion}: LACKS {}", lacks.join(", and ")),
    }
}

fn name_volumes(volumes: &Volumes) -> String {
    format!(
        "the retained volumes ({})",
        last_write_at(volumes.last_write_ms)
    )
}

fn name_archive(archive: &ArchiveSummary) -> String {
    format!(
        "the archive {} ({})",
        archive.id,
        last_write_at(archive.last_write_ms)
    )
}

fn last_write_at(unix_ms: Option<u64>) -> String {
    let time = unix_ms.and_then(|ms| Timestamp::from_millisecond(ms.try_into().ok()?).ok());
    time.map_or_else(
        || "last write unknown".to_owned(),
        |time| format!("last write {time:.0}"),
    )
}
