//! What the PVCs must record, so that the next cluster of this name knows what this one began with.

use standby_core::Epoch;
use standby_core::lineage::{Jump, Origin, SOURCE_FROZEN};

use super::findings::{Findings, Request, Volumes};
use crate::limits::{
    BOOTSTRAP_KEYS_MAX, JUMP_ENTRIES_PER_MS, JUMP_ORIGIN_MS, RECOVERY_EPOCH_MARGIN,
};
use crate::model::{Observation, PvcFacts, Recorded, Source, Start, StartFacts};
use crate::resources::backup::Task;
use crate::resources::origin::{OriginRecord, RECORD_VERSION};
use crate::spec::requests::{Candidate, StartChoice};

/// The PVCs that hold this cluster's data, by the names of their nodes.
pub(crate) fn recordable(observation: &Observation) -> impl Iterator<Item = (&String, &PvcFacts)> {
    let pvcs = observation
        .all_nodes()
        .filter_map(|(name, facts)| Some((name, facts.pvc.as_ref()?)));
    pvcs.filter(|(_, pvc)| {
        !pvc.deleting && pvc.cluster_id.as_ref() == Some(&observation.cluster.id)
    })
}

pub(super) fn newest_record<'a>(
    pvcs: impl Iterator<Item = &'a PvcFacts>,
) -> Option<&'a OriginRecord> {
    pvcs.filter_map(|pvc| pvc.record.as_ref())
        .max_by_key(|record| record.revision)
}

fn stored(observation: &Observation) -> Option<&OriginRecord> {
    newest_record(recordable(observation).map(|(_, pvc)| pvc))
}

/// The origin that the PVCs record now.
pub(crate) fn stored_origin(observation: &Observation) -> Origin {
    stored(observation).map_or_default(|record| record.origin.clone())
}

/// Whether the record that the decision implies would survive a crash of the operator.
pub(crate) fn is_recorded(observation: &Observation, start: &Start) -> bool {
    let Some(wanted) = &start.record else {
        return true;
    };
    recordable(observation).next().is_none()
        || stored(observation).is_some_and(|stored| stored.revision == wanted.revision)
}

/// The record with this content. It keeps the revision of the stored one if that has the same.
fn record(observation: &Observation, decision: Option<String>, origin: Origin) -> OriginRecord {
    let revision = stored(observation).map_or(1, |stored| {
        let is_same = stored.decision == decision && stored.origin == origin;
        stored.revision.saturating_add((!is_same).into())
    });
    OriginRecord {
        version: RECORD_VERSION,
        pvc_uid: String::new(),
        revision,
        decision,
        origin,
    }
}

pub(super) fn add_key(origin: &mut Origin, key: &str) {
    if !origin.bootstraps.iter().any(|known| known == key) {
        origin.bootstraps.push(key.to_owned());
    }
    let excess = origin.bootstraps.len().saturating_sub(BOOTSTRAP_KEYS_MAX);
    origin.bootstraps.drain(..excess);
}

fn add_request(origin: &mut Origin, facts: &StartFacts) {
    if let Some(request) = &facts.request {
        for key in [&request.key].into_iter().chain(&request.repeated_key) {
            add_key(origin, key);
        }
    }
}

/// The record of a cluster that has started, also under 0.10.0. `None` while its site's role is unknown.
pub(super) fn of_started(observation: &Observation) -> Option<OriginRecord> {
    if observation.recorded == Recorded::Unknown {
        return None;
    }
    let facts = &observation.cluster.start;
    let mut origin = stored_origin(observation);
    add_request(&mut origin, facts);
    if facts.has_cut_over {
        origin.source = Some(SOURCE_FROZEN.to_owned());
    }
    origin.is_demoted = observation.cluster.sites.is_replica();
    Some(record(observation, None, origin))
}

/// The record of a cluster that starts from `candidate`, and the jump that is still to be made.
pub(super) fn of_new(
    observation: &Observation,
    found: &Findings<'_>,
    candidate: &Candidate,
) -> (Option<OriginRecord>, Option<Jump>) {
    let choice = StartChoice {
        candidate: candidate.clone(),
        uid: found.facts.uid.clone(),
    };
    if let (Candidate::Volumes, Some(volumes)) = (candidate, &found.volumes) {
        return of_adopted(observation, found, volumes, choice.to_string());
    }
    let mut origin = Origin::default();
    let archived = found.heads().filter_map(|archive| archive.origin.as_ref());
    for earlier in archived.chain(found.volumes.iter().map(|volumes| &volumes.origin)) {
        (earlier.bootstraps.iter()).for_each(|key| add_key(&mut origin, key));
    }
    // The volumes are gone before the cluster starts, so only the stored record keeps their keys.
    (stored_origin(observation).bootstraps.iter()).for_each(|key| add_key(&mut origin, key));
    origin.bootstraps.sort();
    add_request(&mut origin, found.facts);
    replace_archives(&mut origin, found);
    origin.source = match candidate {
        Candidate::Bootstrap => copied_source(observation),
        _ => declined_source(found),
    };
    let is_plain = *candidate == Candidate::Empty && origin == Origin::default();
    (
        (!is_plain).then(|| record(observation, Some(choice.to_string()), origin)),
        None,
    )
}

fn of_adopted(
    observation: &Observation,
    found: &Findings<'_>,
    volumes: &Volumes,
    decision: String,
) -> (Option<OriginRecord>, Option<Jump>) {
    let mut origin = volumes.origin.clone();
    let is_chosen = found.choice.is_some();
    let has_jumped_here =
        stored(observation).is_some_and(|stored| stored.decision.as_ref() == Some(&decision));
    let must_jump =
        volumes.last.is_some() && (volumes.are_copies || (is_chosen && goes_back(found, volumes)));
    let least_epoch = highest_epoch(found, volumes);
    if must_jump && !(has_jumped_here && origin.jump.is_some_and(|jump| jump.epoch > least_epoch)) {
        origin.jump = Some(jump(
            observation,
            found,
            least_epoch.max(origin.jump.unwrap_or_default().epoch),
        ));
    }
    if is_chosen || must_jump {
        add_request(&mut origin, found.facts);
        origin.source = declined_source(found);
        origin.is_demoted = false;
        replace_archives(&mut origin, found);
        if must_jump && let Some(id) = &volumes.id {
            // Whatever the unread store holds of the old history is still to be compared.
            origin.replaces.entry(id.clone()).or_default();
        }
    }
    // An earlier resource may have been deleted before its jump.
    let is_due = |jump: &Jump| {
        must_jump || has_jumped_here || volumes.last.is_some_and(|last| last.epoch < jump.epoch)
    };
    let jump = origin.jump.filter(is_due);
    let has_changed = origin != volumes.origin || has_jumped_here;
    let decision = (must_jump || has_jumped_here).then_some(decision);
    (
        has_changed.then(|| record(observation, decision, origin)),
        jump,
    )
}

/// Whether clients may have seen writes that the volumes lack.
pub(super) fn goes_back(found: &Findings<'_>, volumes: &Volumes) -> bool {
    let is_compared = found.archives.found().is_some() && found.omitted() == 0;
    !is_compared
        || volumes.are_copies
        || !volumes.has_complete
        || found.is_demoted(volumes)
        || found.ahead_of(volumes).next().is_some()
}

fn replace_archives(origin: &mut Origin, found: &Findings<'_>) {
    for archive in found.all_archives() {
        origin.replaces.insert(archive.id.clone(), archive.end);
    }
}

/// The fingerprint of the source that the restore has copied. A followed etcd gets one at its cutover.
fn copied_source(observation: &Observation) -> Option<String> {
    let facts = &observation.cluster.start;
    facts
        .request
        .as_ref()
        .filter(|request| request.source != Source::FollowedEtcd)?;
    let exit = facts
        .pods
        .get(&Task::Restore)
        .and_then(|pod| pod.exit.as_ref());
    let copied = exit
        .filter(|exit| exit.has_restored())
        .and_then(|exit| exit.source.clone());
    copied.or_else(|| stored_origin(observation).source)
}

/// The fingerprint of a source that is not copied, so that only its later writes count next time.
fn declined_source(found: &Findings<'_>) -> Option<String> {
    let surveyed = found
        .source
        .found()
        .and_then(|source| source.fingerprint.clone());
    let surveyed = surveyed.filter(|_| found.request_state() != Request::Met);
    let archived = || {
        found
            .heads()
            .rev()
            .find_map(|archive| archive.origin.as_ref())
    };
    surveyed.or_else(|| found.rival_origin().or_else(archived)?.source.clone())
}

/// The highest epoch that the volumes or their archive have reached.
fn highest_epoch(found: &Findings<'_>, volumes: &Volumes) -> Epoch {
    let own = found.archive_of(volumes);
    let archived = own.map(|own| own.last_epoch.max(own.end.history));
    volumes.epoch.max(archived.unwrap_or_default())
}

fn jump(observation: &Observation, found: &Findings<'_>, above: Epoch) -> Jump {
    let now_ms = u64::try_from(observation.wall.as_millisecond()).unwrap_or_default();
    let elapsed_ms = now_ms.saturating_sub(JUMP_ORIGIN_MS);
    let archives = found.all_archives();
    let highest =
        archives.map(|archive| archive.highest_revision.saturating_add(archive.end.index.0));
    Jump {
        epoch: Epoch(
            above
                .0
                .saturating_add(RECOVERY_EPOCH_MARGIN)
                .max(elapsed_ms / 1_000),
        ),
        entries: (highest.max().unwrap_or(0))
            .saturating_add(elapsed_ms.saturating_mul(JUMP_ENTRIES_PER_MS)),
    }
}
