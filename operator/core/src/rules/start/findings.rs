//! What exists under the name of a new cluster, and how the candidates relate to each other.

use jiff::SignedDuration;
use standby_api::backup::OnCreate;
use standby_api::reasons::BackupReason;
use standby_core::lineage::{ArchiveSummary, End, Origin, Survey, Writer};
use standby_core::{Epoch, Position};

use super::origin::newest_record;
use crate::limits::SURVEY_VALID_MS;
use crate::model::{
    BootstrapRequest, Exit, NodeFacts, NodeReport, Observation, PodFacts, Source, StartFacts,
};
use crate::resources::backup::{Retained, Task};
use crate::rules::restore::has_data;
use crate::spec::requests::Candidate;

/// The result of a survey.
pub(super) enum Lookup<T> {
    Pending,
    Failed(String),
    Found(T),
}

/// What the source of `spec.bootstrap` holds.
pub(super) struct SourceState {
    /// `None` if the source does not exist any more.
    pub fingerprint: Option<String>,
    pub last_write_ms: Option<u64>,
}

/// What an earlier cluster of this name has left in this Kubernetes.
pub(super) struct Volumes {
    /// Their cluster ID, if they agree on one.
    pub id: Option<String>,
    pub origin: Origin,
    /// A backup tool has restored them, so they may lack writes that nothing else shows.
    pub are_copies: bool,
    /// The end of the longest log, if a node reports data.
    pub last: Option<Position>,
    pub last_write_ms: Option<u64>,
    /// The highest epoch of any view on them.
    pub epoch: Epoch,
    /// A node reports that had every acknowledged write in that view.
    pub has_complete: bool,
    /// The nodes that may have data, but have not said how much.
    pub unread: Vec<String>,
}

/// The input of the decision.
pub(super) struct Findings<'a> {
    pub facts: &'a StartFacts,
    pub volumes: Option<Volumes>,
    /// The archives under the name. There are none without `spec.backup`, or if the spec ignores them.
    pub archives: Lookup<Survey>,
    pub source: Lookup<SourceState>,
    /// What the user has chosen for this resource.
    pub choice: Option<&'a Candidate>,
}

/// Whether the data of a candidate includes what `spec.bootstrap` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// There is no request, or it names a state that the candidate began with or has declined.
    Met,
    /// It was met when the source had the recorded fingerprint.
    MetThen,
    /// The candidate knows nothing of it.
    New,
    /// The candidate may have begun with it.
    Doubtful,
}

/// Whether an earlier cluster has left the node's PVC.
pub(crate) fn is_retained(facts: &NodeFacts) -> bool {
    !facts.pvc_created_for_cluster && facts.pvc.as_ref().is_some_and(|pvc| !pvc.deleting)
}

/// The volumes that the survey of the archives is made for.
pub(crate) fn survey_subject(observation: &Observation) -> Option<Retained> {
    let volumes = Volumes::read(observation)?;
    Some(Retained {
        id: volumes.id?,
        are_copies: volumes.are_copies,
    })
}

/// How the pod of the survey `task` last exited. The outer `None` means that there is no such pod, or
/// that it was made for another spec, for other volumes, or too long ago.
#[expect(
    clippy::option_option,
    reason = "a current pod may not have exited yet"
)]
pub(crate) fn survey_result(observation: &Observation, task: Task) -> Option<Option<&Exit>> {
    let facts = &observation.cluster.start;
    let pod = facts.pods.get(&task).filter(|pod| !pod.deleting)?;
    // Acting on a choice removes the volumes, and acting on copies makes them originals.
    let suits_volumes = || {
        let wanted = survey_subject(observation);
        let is_for = |are_copies| {
            let subject = wanted.clone().map(|wanted| {
                Retained {
                    are_copies,
                    ..wanted
                }
                .subject()
            });
            pod.subject == subject
        };
        let are_copies = wanted.as_ref().is_some_and(|wanted| wanted.are_copies);
        choice(observation).is_some() || is_for(true) || is_for(are_copies)
    };
    let ended = (pod.exit.as_ref()).and_then(|exit| exit.at.filter(|_| exit.succeeded));
    let age = ended.map(|at| observation.wall.duration_since(at.max(pod.created_at)));
    let has_expired = age > Some(SignedDuration::from_millis(SURVEY_VALID_MS));
    let is_current = pod.built_from.is_some()
        && pod.built_from.as_ref() == facts.survey_hashes.get(&task)
        && (!has_expired || choice(observation).is_some());
    (is_current && (task != Task::Survey || suits_volumes())).then_some(pod.exit.as_ref())
}

fn choice(observation: &Observation) -> Option<&Candidate> {
    let choice = observation.cluster.requests.start_from.as_ref()?;
    (choice.uid == observation.cluster.start.uid).then_some(&choice.candidate)
}

fn lookup<T>(
    observation: &Observation,
    task: Task,
    read: impl Fn(&Exit) -> Option<T>,
) -> Lookup<T> {
    let Some(exit) = survey_result(observation, task).flatten() else {
        return Lookup::Pending;
    };
    read(exit).map_or_else(|| Lookup::Failed(exit.message.clone()), Lookup::Found)
}

impl<T> Lookup<T> {
    pub fn found(&self) -> Option<&T> {
        match self {
            Self::Found(found) => Some(found),
            Self::Pending | Self::Failed(_) => None,
        }
    }
}

impl Volumes {
    fn read(observation: &Observation) -> Option<Self> {
        let nodes = || {
            observation
                .nodes
                .iter()
                .filter(|(_, facts)| is_retained(facts))
        };
        let pvcs = || nodes().filter_map(|(_, facts)| facts.pvc.as_ref());
        let cluster = &observation.cluster;
        let view = observation
            .view()
            .filter(|view| view.cluster_id == cluster.id);
        if nodes().next().is_none() && view.is_none() {
            return None;
        }
        let mut ids = pvcs().filter_map(|pvc| pvc.cluster_id.as_ref());
        let id = ids.next().filter(|first| ids.all(|id| id == *first));
        let id = id.or(view.map(|view| &view.cluster_id));

        let mut origin = newest_record(pvcs()).map_or_default(|record| record.origin.clone());
        if let Some(request) = &cluster.start.request
            && pvcs().any(|pvc| pvc.bootstrap.as_ref() == Some(&request.released_key))
        {
            super::origin::add_key(&mut origin, &request.key);
        }

        let reports = || nodes().filter_map(|(_, facts)| readable_report(facts));
        let longest = reports()
            .filter(|report| has_data(report))
            .max_by_key(|report| report.last);
        let views = reports().filter_map(|report| report.view.as_ref());
        let highest = views.max_by_key(|view| view.epoch);
        let is_complete =
            |report: &NodeReport| highest.is_none_or(|view| view.complete.contains(&report.node));
        let unread =
            nodes().filter(|(_, facts)| readable_report(facts).is_none() && may_have_data(facts));
        Some(Self {
            id: id.map(ToString::to_string),
            origin,
            are_copies: pvcs().any(|pvc| pvc.record.iter().any(|record| record.pvc_uid != pvc.uid)),
            last: longest.map(|report| report.last),
            last_write_ms: longest.and_then(|report| report.last_write_ms),
            epoch: highest
                .into_iter()
                .chain(view)
                .map(|view| view.epoch)
                .max()
                .unwrap_or_default(),
            has_complete: reports().any(is_complete),
            unread: unread.map(|(name, _)| name.clone()).collect(),
        })
    }

    /// Whether every node has reported, and none has data.
    pub fn are_empty(&self) -> bool {
        self.last.is_none() && self.unread.is_empty()
    }

    /// Whether the volumes have every write of `archive`, or the user has chosen them over it since it
    /// last grew.
    fn include(&self, archive: &ArchiveSummary) -> bool {
        let replaced_at = self.origin.replaces.get(&archive.id);
        if self.id.as_ref() != Some(&archive.id) {
            return archive.is_superseded || replaced_at.is_some_and(|end| archive.end <= *end);
        }
        let jump = self.origin.jump;
        if jump.is_some_and(|jump| archive.end.history < jump.epoch)
            && let Some(end) = replaced_at
        {
            // A tip adds no write.
            return End {
                tip: 0,
                ..archive.end
            } <= *end;
        }
        // Another copy of these volumes may have begun a history of its own.
        let archived_jump = archive.origin.as_ref().and_then(|origin| origin.jump);
        let has_end = |last: Position| {
            last.epoch >= archive.last_epoch.max(archive.end.history)
                && last.index >= archive.end.index
        };
        archived_jump <= jump && self.last.is_some_and(has_end)
    }

    /// Whether `archive` is their own, and has every write that they are known to have.
    pub fn are_within(&self, archive: &ArchiveSummary) -> bool {
        let history = self.origin.jump.map_or(Epoch(0), |jump| jump.epoch);
        let is_within = |last: Position| {
            archive.last_epoch >= last.epoch
                && archive.end.index >= last.index
                && archive.end.history >= history
        };
        self.id.as_ref() == Some(&archive.id)
            && self.unread.is_empty()
            && self.last.is_none_or(is_within)
    }
}

fn readable_report(facts: &NodeFacts) -> Option<&NodeReport> {
    facts.live().filter(|report| !report.refuses_own_volume())
}

/// A PVC without a volume gets an empty one once its pod is scheduled.
fn may_have_data(facts: &NodeFacts) -> bool {
    let is_unschedulable = facts.pod.as_ref().is_some_and(PodFacts::is_unschedulable);
    (facts.pvc.iter()).any(|pvc| !pvc.lost && (pvc.volume.is_some() || !is_unschedulable))
}

impl<'a> Findings<'a> {
    pub fn gather(observation: &'a Observation) -> Self {
        let facts = &observation.cluster.start;
        let volumes = Volumes::read(observation);
        let mut archives = if reads_archives(facts, volumes.as_ref()) {
            lookup(observation, Task::Survey, |exit| {
                exit.survey.clone().filter(|_| exit.succeeded)
            })
        } else {
            Lookup::Found(Survey::default())
        };
        // A restore watches its archive while it downloads.
        let restore = facts
            .pods
            .get(&Task::Restore)
            .and_then(|pod| pod.exit.as_ref());
        if let (Lookup::Found(survey), Some(exit)) =
            (&mut archives, restore.filter(|exit| exit.found_writer()))
        {
            let all = survey.archives.iter_mut();
            for archive in all.filter(|archive| exit.cluster_id.as_ref() == Some(&archive.id)) {
                archive.writer = Writer::Running;
            }
        }
        let source = lookup(observation, Task::SourceSurvey, |exit| {
            let is_gone = exit.reason == BackupReason::ArchiveNotFound.as_str();
            (is_gone || (exit.succeeded && exit.source.is_some())).then(|| SourceState {
                fingerprint: exit.source.clone(),
                last_write_ms: exit.last_write_ms,
            })
        });
        Self {
            facts,
            volumes,
            archives,
            source,
            choice: choice(observation),
        }
    }

    pub fn reads_archives(&self) -> bool {
        reads_archives(self.facts, self.volumes.as_ref())
    }

    /// Whether this very resource has archived writes, so that it has started whatever its status says.
    pub fn has_own_archive(&self) -> bool {
        self.all_archives()
            .any(|archive| archive.id == self.facts.uid)
    }

    pub fn all_archives(&self) -> impl DoubleEndedIterator<Item = &ArchiveSummary> {
        self.archives
            .found()
            .into_iter()
            .flat_map(|survey| &survey.archives)
    }

    /// The archives that no other has superseded, oldest first.
    pub fn heads(&self) -> impl DoubleEndedIterator<Item = &ArchiveSummary> {
        self.all_archives().filter(|archive| !archive.is_superseded)
    }

    /// The number of such archives that the survey could not describe.
    pub fn omitted(&self) -> usize {
        self.archives.found().map_or(0, |survey| survey.omitted)
    }

    /// The archive that the volumes have written.
    pub fn archive_of(&self, volumes: &Volumes) -> Option<&ArchiveSummary> {
        self.all_archives()
            .find(|archive| volumes.id.as_ref() == Some(&archive.id))
    }

    /// The archives with writes that the volumes lack.
    pub fn ahead_of<'b>(
        &'b self,
        volumes: &'b Volumes,
    ) -> impl Iterator<Item = &'b ArchiveSummary> {
        // `onCreate: Empty` lets unrelated clusters share a name.
        let own = self.archive_of(volumes);
        let ignores_others = self.facts.on_create == Some(OnCreate::Empty)
            && own.is_none_or(|own| !own.is_superseded);
        let counts = move |archive: &&ArchiveSummary| {
            !ignores_others || volumes.id.as_ref() == Some(&archive.id)
        };
        self.all_archives()
            .filter(counts)
            .filter(|archive| !volumes.include(archive))
    }

    /// Whether the volumes, or their archive, record that another site has taken over.
    pub fn is_demoted(&self, volumes: &Volumes) -> bool {
        let archived = self
            .archive_of(volumes)
            .and_then(|archive| archive.origin.as_ref());
        // A jump since then was the user's choice.
        volumes.origin.is_demoted
            || archived
                .is_some_and(|origin| origin.is_demoted && origin.jump >= volumes.origin.jump)
    }

    /// `spec.bootstrap`, unless it asks for what a cluster without it would seek too.
    pub fn request(&self) -> Option<&'a BootstrapRequest> {
        (self.facts.request.as_ref()).filter(|request| request.source != Source::Latest)
    }

    /// The origin of the data that `spec.bootstrap` competes with: that of the volumes, or else of the
    /// newest archive that knows the request.
    pub fn rival_origin(&self) -> Option<&Origin> {
        if let Some(volumes) = &self.volumes {
            return Some(&volumes.origin);
        }
        let request = self.request()?;
        let mut origins = self
            .heads()
            .rev()
            .filter_map(|archive| archive.origin.as_ref());
        origins.find(|origin| knows(origin, request))
    }

    pub fn request_state(&self) -> Request {
        let Some(request) = self.request() else {
            return Request::Met;
        };
        let Some(origin) = self.rival_origin().filter(|origin| knows(origin, request)) else {
            let is_restore = matches!(request.source, Source::OwnArchive | Source::OtherArchive);
            let may_know = |archive: &ArchiveSummary| {
                archive.origin.is_none() && (archive.was_restored || !is_restore)
            };
            let is_doubtful = request.repeated_key.is_none()
                && (self.omitted() > 0 || self.heads().any(may_know));
            return if is_doubtful {
                Request::Doubtful
            } else {
                Request::New
            };
        };
        match (request.source, &origin.source) {
            _ if request.has_target => Request::Met,
            // Before its cutover, a cluster goes on following on its volumes, but not from its archive.
            (Source::FollowedEtcd, None) if self.volumes.is_some() => Request::Met,
            (Source::FollowedEtcd, None) => Request::Doubtful,
            _ => Request::MetThen,
        }
    }

    /// Whether the source may have taken writes since the request was met.
    pub fn has_source_moved(&self) -> Lookup<bool> {
        let recorded = self
            .rival_origin()
            .and_then(|origin| origin.source.as_deref());
        match &self.source {
            Lookup::Pending => Lookup::Pending,
            Lookup::Failed(message) => Lookup::Failed(message.clone()),
            Lookup::Found(source) => {
                // Archives expire, but a missing snapshot says nothing about its etcd.
                let is_import =
                    (self.request()).is_some_and(|request| request.source == Source::Etcd);
                let found = source.fingerprint.as_deref();
                Lookup::Found(found.map_or(is_import, |found| Some(found) != recorded))
            }
        }
    }
}

fn reads_archives(facts: &StartFacts, volumes: Option<&Volumes>) -> bool {
    (facts.on_create).is_some_and(|on_create| on_create != OnCreate::Empty || volumes.is_some())
}

fn knows(origin: &Origin, request: &BootstrapRequest) -> bool {
    (origin.bootstraps).contains(request.repeated_key.as_ref().unwrap_or(&request.key))
}
