//! The decision itself. A cluster starts unasked only if one candidate has the writes of all others, no
//! other cluster still writes it, and nothing has to be deleted for it.

use standby_core::lineage::{ArchiveSummary, Writer};

use super::findings::{Findings, Lookup, Request, Volumes};
use crate::model::{Source, StartVerdict};
use crate::resources::backup::Task;
use crate::spec::requests::Candidate;

/// A verdict and its reason.
type Decision = (StartVerdict, String);
/// An early decision is an error, so that `?` returns it.
type Step<T> = Result<T, Decision>;

/// Decides whether to adopt, restore, bootstrap, start empty, wait or ask.
pub(super) fn decide(found: &Findings<'_>) -> Decision {
    let decided = match (found.choice, &found.volumes) {
        (Some(choice), _) => follow_choice(found, choice),
        (None, Some(volumes)) => with_volumes(found, volumes),
        (None, None) => without_volumes(found),
    };
    match decided {
        Ok((candidate, why)) => (StartVerdict::From(candidate), why.to_owned()),
        Err(decision) => decision,
    }
}

/// The surveys that the decision needs.
pub(super) fn surveys(found: &Findings<'_>) -> Vec<Task> {
    let has_rival = found.volumes.is_some() || found.heads().next().is_some();
    let reads_source = has_rival && found.request_state() != Request::Met && !is_taking_back(found);
    let surveys = [
        (Task::Survey, found.reads_archives()),
        (Task::SourceSurvey, reads_source),
    ];
    (surveys.into_iter())
        .filter_map(|(task, is_needed)| is_needed.then_some(task))
        .collect()
}

fn without_volumes(found: &Findings<'_>) -> Step<(Candidate, &'static str)> {
    await_archives(found)?;
    let heads: Vec<&ArchiveSummary> = found.heads().collect();
    if heads.is_empty() {
        return Ok(match found.facts.request {
            Some(_) => (Candidate::Bootstrap, "nothing else exists under this name"),
            None => (Candidate::Empty, "nothing exists under this name"),
        });
    }
    if is_taking_back(found) {
        return Ok((Candidate::Bootstrap, "spec.bootstrap is a new request"));
    }
    check_request(found, "an archive")?;
    let ([archive], 0) = (&heads[..], found.omitted()) else {
        return ask(
            "several clusters have archived under this name, and none has the writes of all others",
        );
    };
    let id = &archive.id;
    if archive.writer == Writer::Running {
        return ask(format!("another cluster still writes the archive {id}"));
    }
    if archive.is_hibernated() {
        return ask(format!(
            "the archive {id} is that of a hibernated cluster, which may resume"
        ));
    }
    if archive
        .origin
        .as_ref()
        .is_some_and(|origin| origin.is_demoted)
    {
        return ask(format!(
            "the archive {id} is that of a demoted site, and another site may accept writes"
        ));
    }
    Ok((
        restorable(archive)?,
        "its archive has every write that is left under this name",
    ))
}

fn with_volumes(found: &Findings<'_>, volumes: &Volumes) -> Step<(Candidate, &'static str)> {
    let adopt = Ok((
        Candidate::Volumes,
        "the retained volumes have every write that is left under this name",
    ));
    if found.is_demoted(volumes) {
        return ask(
            "the retained volumes are those of a demoted site or a replica cluster, and another site may accept writes",
        );
    }
    await_archives(found)?;
    let has_rival = found.heads().next().is_some() || found.facts.request.is_some();
    // Alone, the volumes need no comparison, and the recovery of their view waits for the nodes (V10).
    if !has_rival && (!volumes.are_copies || volumes.are_empty()) {
        return adopt;
    }
    if volumes.are_empty() {
        return ask("the retained volumes hold no data");
    }
    check_request(found, "the retained volumes")?;
    let ahead = found.ahead_of(volumes).next();
    let own = found.archive_of(volumes);
    let lacks_complete = !volumes.has_complete && own.is_some_and(|own| volumes.are_within(own));
    let may_change = volumes.last.is_none() || ahead.is_some() || !volumes.has_complete;
    if may_change {
        await_nodes(volumes)?;
    }
    if let Some(archive) = ahead {
        return ask(format!(
            "the archive {} has writes that the retained volumes lack",
            archive.id
        ));
    }
    if found.omitted() > 0 {
        return ask("more clusters have archived under this name than can be compared");
    }
    if lacks_complete {
        return ask(
            "no volume is left that had every acknowledged write, and the archive has as many",
        );
    }
    let is_in_use = |own: &ArchiveSummary| own.writer != Writer::Stopped || own.is_hibernated();
    if volumes.are_copies && own.is_some_and(is_in_use) {
        return ask("the volumes are copies, and their original still uses its archive");
    }
    adopt
}

fn follow_choice(found: &Findings<'_>, choice: &Candidate) -> Step<(Candidate, &'static str)> {
    let has_data = found
        .volumes
        .as_ref()
        .is_some_and(|volumes| !volumes.are_empty());
    match (choice, &found.volumes) {
        (Candidate::Volumes, Some(volumes)) if has_data => {
            if volumes.last.is_none() {
                await_nodes(volumes)?;
            }
        }
        (Candidate::Volumes, _) => return ask("no retained volume holds data"),
        (Candidate::Archive(id), _) => {
            await_archives(found)?;
            let archive = found.all_archives().find(|archive| archive.id == *id);
            restorable(archive.ok_or_else(|| {
                (
                    StartVerdict::Ask,
                    format!("there is no archive {id} to choose"),
                )
            })?)?;
        }
        (Candidate::Bootstrap, _) if found.facts.request.is_none() => {
            return ask("there is no spec.bootstrap");
        }
        // No volume is deleted for a source that cannot be read.
        (Candidate::Bootstrap, _) if has_data && surveys(found).contains(&Task::SourceSurvey) => {
            if settled(&found.source, SOURCE)?.fingerprint.is_none() {
                return ask("the source of spec.bootstrap does not exist");
            }
        }
        (Candidate::Bootstrap | Candidate::Empty, _) => {}
    }
    Ok((
        choice.clone(),
        "the annotation standby.dev/start-from chooses it",
    ))
}

/// Whether `spec.bootstrap` is itself the user's choice over the archives: it names another state under the
/// cluster's own name, or a command has just asked for it.
fn is_taking_back(found: &Findings<'_>) -> bool {
    let is_explicit = found.request().is_some_and(|request| {
        request.source == Source::OwnArchive || request.repeated_key.is_some()
    });
    is_explicit && found.volumes.is_none() && found.request_state() == Request::New
}

/// Asks unless the data of `rival` includes what `spec.bootstrap` asks for.
fn check_request(found: &Findings<'_>, rival: &str) -> Step<()> {
    let why = match found.request_state() {
        Request::Met => return Ok(()),
        Request::MetThen if !*settled(&found.has_source_moved(), SOURCE)? => return Ok(()),
        Request::MetThen => {
            format!("the source of spec.bootstrap may have taken writes since it filled {rival}")
        }
        Request::New | Request::Doubtful => {
            format!("spec.bootstrap is not known to have filled {rival}")
        }
    };
    // The offers say what the source holds.
    if matches!(found.source, Lookup::Pending) {
        settled(&found.source, SOURCE)?;
    }
    ask(why)
}

const SOURCE: &str = "the source of spec.bootstrap";

fn await_archives(found: &Findings<'_>) -> Step<()> {
    settled(&found.archives, "the store of spec.backup").map(drop)
}

fn settled<'a, T>(lookup: &'a Lookup<T>, what: &str) -> Step<&'a T> {
    match lookup {
        Lookup::Pending => Err((StartVerdict::Wait, format!("{what} is being surveyed"))),
        Lookup::Failed(message) => Err((
            StartVerdict::Unreadable,
            format!("{what} cannot be read: {message}"),
        )),
        Lookup::Found(found) => Ok(found),
    }
}

fn await_nodes(volumes: &Volumes) -> Step<()> {
    if volumes.unread.is_empty() {
        return Ok(());
    }
    let why = format!(
        "waiting for {} to report what the retained volumes hold",
        volumes.unread.join(", ")
    );
    Err((StartVerdict::Wait, why))
}

fn restorable(archive: &ArchiveSummary) -> Step<Candidate> {
    match (&archive.problem, Candidate::archive(&archive.id)) {
        (None, Some(candidate)) => Ok(candidate),
        (Some(problem), _) => ask(format!(
            "the archive {} cannot be restored: {problem}",
            archive.id
        )),
        (None, None) => ask(format!(
            "the archive {:?} has no valid cluster ID",
            archive.id
        )),
    }
}

fn ask<T>(why: impl Into<String>) -> Step<T> {
    Err((StartVerdict::Ask, why.into()))
}
