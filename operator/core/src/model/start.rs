//! The inputs and the result of the decision what a new cluster starts from.

use std::collections::BTreeMap;

use jiff::Timestamp;
use standby_api::backup::{ANNOTATION_RESTORE_REQUEST, Bootstrap, OnCreate};
use standby_api::migration::MirrorPhase;
use standby_api::{StandbyCluster, StandbyClusterStatus};
use standby_core::lineage::Jump;

use super::backup::TaskPod;
use crate::limits;
use crate::resources::backup::{self, Task, TaskObjects};
use crate::resources::origin::{self, OriginRecord};
use crate::spec::requests::Candidate;
use crate::spec::validate::ValidatedCluster;

/// What the resource and its backup pods contribute to that decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartFacts {
    /// The UID of the resource.
    pub uid: String,
    /// Its `creationTimestamp`.
    pub created_at: Option<Timestamp>,
    /// The status does not show that this resource has had a view.
    pub is_new: bool,
    /// The view object was recorded for another resource, as when a backup tool has restored it.
    pub has_inherited_view: bool,
    /// `spec.backup.onCreate`, if there is a `spec.backup`.
    pub on_create: Option<OnCreate>,
    /// `spec.bootstrap`.
    pub request: Option<BootstrapRequest>,
    /// The cluster has taken over from the etcd that it followed.
    pub has_cut_over: bool,
    /// The backup pods, while the resource is new.
    pub pods: BTreeMap<Task, TaskPod>,
    /// The hashes of the pods that would survey under the current spec, while the resource is new.
    pub survey_hashes: BTreeMap<Task, String>,
}

/// A `spec.bootstrap`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapRequest {
    /// Identifies the data that it asks for.
    pub key: String,
    /// Identifies this instance of it, if the resource has `standby.dev/restore-request`.
    pub repeated_key: Option<String>,
    /// What 0.10.0 has stored for it on a PVC.
    pub released_key: String,
    /// What it reads.
    pub source: Source,
    /// It names one state of its source, which later writes do not change.
    pub has_target: bool,
}

/// What a `spec.bootstrap` reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The latest state in the cluster's own backups, which a cluster without the request seeks too.
    Latest,
    /// A certain archive or state under the cluster's own name.
    OwnArchive,
    /// The archive of a cluster with another name.
    OtherArchive,
    /// A running etcd, or a snapshot of one.
    Etcd,
    /// An etcd that the cluster follows until a cutover.
    FollowedEtcd,
}

impl BootstrapRequest {
    fn new(cluster: &ValidatedCluster, bootstrap: &Bootstrap, object: &StandbyCluster) -> Self {
        let key = origin::request_key(cluster, bootstrap);
        let annotations = object.metadata.annotations.as_ref();
        let repeated = annotations.and_then(|all| all.get(ANNOTATION_RESTORE_REQUEST));
        let is_latest = backup::latest_request(cluster, bootstrap).is_some()
            && cluster.backups.on_create == Some(OnCreate::RestoreIfPresent);
        Self {
            repeated_key: repeated.map(|text| origin::repeated_key(&key, text)),
            key,
            released_key: origin::released_key(bootstrap),
            source: match &bootstrap.restore {
                Some(_) if is_latest => Source::Latest,
                Some(restore) if backup::is_own_name(cluster, restore) => Source::OwnArchive,
                Some(_) => Source::OtherArchive,
                None if bootstrap.followed().is_some() => Source::FollowedEtcd,
                None => Source::Etcd,
            },
            has_target: (bootstrap.restore.iter()).any(|restore| restore.target.is_some()),
        }
    }
}

impl StartFacts {
    pub(super) fn new(cluster: &ValidatedCluster, object: &StandbyCluster) -> Self {
        let status = object.status.as_ref();
        let backups = &cluster.backups;
        let bootstrap = backups.bootstrap.as_deref();
        let is_new = !status.is_some_and(|status| shows_view(status, &cluster.uid));
        let mut survey_hashes = BTreeMap::new();
        if is_new {
            let archives =
                (backups.archive.as_ref()).map(|archive| backup::survey(cluster, archive, None));
            let source = bootstrap.and_then(|bootstrap| backup::source_survey(cluster, bootstrap));
            for (task, objects) in [(Task::Survey, archives), (Task::SourceSurvey, source)] {
                let hash = objects.as_ref().and_then(TaskObjects::built_from);
                survey_hashes.extend(hash.map(|hash| (task, hash.clone())));
            }
        }
        let mirror = status.and_then(|status| status.mirror.as_ref());
        Self {
            uid: cluster.uid.clone(),
            created_at: object
                .metadata
                .creation_timestamp
                .as_ref()
                .map(|time| time.0),
            is_new,
            has_inherited_view: false,
            on_create: backups.on_create,
            request: bootstrap.map(|bootstrap| BootstrapRequest::new(cluster, bootstrap, object)),
            has_cut_over: mirror.is_some_and(|mirror| mirror.phase == MirrorPhase::Finished),
            pods: BTreeMap::new(),
            survey_hashes,
        }
    }

    /// Adds the cluster's backup pods.
    pub fn observe(&mut self, pods: &BTreeMap<Task, TaskPod>) {
        if self.is_new {
            self.pods.clone_from(pods);
        }
    }

    /// Whether a missing Secret may be on its way. The resource's age decides, which no restart of the
    /// operator resets.
    pub(crate) fn tolerates_late_secrets(&self, wall: Timestamp) -> bool {
        let limit = i128::from(limits::LATE_SECRET_MS);
        let is_recent = |at| wall.duration_since(at).as_millis() < limit;
        self.is_new && self.created_at.is_some_and(is_recent)
    }

    /// Whether the spec names data that the cluster must not start without.
    pub(crate) fn expects_data(&self) -> bool {
        self.request.is_some() || self.on_create == Some(OnCreate::RestoreIfPresent)
    }
}

/// Whether the resource `uid` has had a view. A backup tool may have copied its status from another.
fn shows_view(status: &StandbyClusterStatus, uid: &str) -> bool {
    status.epoch.is_some() && (status.committed.iter()).all(|committed| committed.uid == uid)
}

/// What the cluster starts from, and what is left to do for that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Start {
    /// The decision.
    pub verdict: StartVerdict,
    /// Its reason.
    pub why: String,
    /// It follows the annotation `standby.dev/start-from`.
    pub is_chosen: bool,
    /// The surveys that it rests on, or waits for.
    pub surveys: Vec<Task>,
    /// What the user can choose, best first.
    pub offers: Vec<Offer>,
    /// What the PVCs must record, apart from their UID. `None` leaves them as they are.
    pub record: Option<OriginRecord>,
    /// The new history that the volumes must begin.
    pub jump: Option<Jump>,
}

/// The decision what a cluster starts from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StartVerdict {
    /// There is nothing to decide: the resource has had a view, or is a replica cluster.
    #[default]
    Started,
    /// A survey or a node has not reported yet.
    Wait,
    /// A survey fails, and is being retried.
    Unreadable,
    /// The user must choose.
    Ask,
    /// The cluster starts from this.
    From(Candidate),
}

/// A candidate that the user can choose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// `None` for a remedy that is no start.
    pub candidate: Option<Candidate>,
    /// What it has, lacks and deletes.
    pub cost: String,
}

impl Start {
    /// Whether the cluster must serve nothing until a survey or the user has answered.
    pub(crate) fn is_undecided(&self) -> bool {
        !matches!(self.verdict, StartVerdict::Started | StartVerdict::From(_))
    }

    /// Whether the cluster starts on new volumes, and so with its own UID as its ID.
    pub(crate) fn needs_new_volumes(&self) -> bool {
        matches!(&self.verdict, StartVerdict::From(candidate) if *candidate != Candidate::Volumes)
    }

    /// Whether a pod must fill the first node's volume.
    pub(crate) fn needs_restore(&self) -> bool {
        matches!(
            self.verdict,
            StartVerdict::From(Candidate::Archive(_) | Candidate::Bootstrap)
        )
    }

    /// Whether the cluster continues the views of its volumes as they are.
    pub(crate) fn continues_views(&self) -> bool {
        !self.is_undecided() && !self.needs_new_volumes() && self.jump.is_none()
    }
}
