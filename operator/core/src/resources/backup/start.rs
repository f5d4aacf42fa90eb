//! The pods that a new cluster needs before its first view: those that survey, and the one that restores.

use standby_api::backup::{Bootstrap, Restore, Revisions, Store};

use super::command::Command;
use super::{
    ARCHIVER_REQUESTS, Task, TaskObjects, directory, first_node, location, objects, pod_spec,
    quantities,
};
use crate::limits::LEVEL_MIN;
use crate::resources::pod;
use crate::spec::backup::Archive;
use crate::spec::validate::ValidatedCluster;

/// The retained volumes, whose archive a survey describes even if another has superseded it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retained {
    /// Their cluster ID.
    pub id: String,
    /// They are copies, so the original may still write that archive.
    pub are_copies: bool,
}

impl Retained {
    /// The subject of the survey for these volumes.
    #[must_use]
    pub fn subject(&self) -> String {
        let watch = if self.are_copies { "/watch" } else { "" };
        format!("{}{watch}", self.id)
    }
}

/// Builds the pod that lists the archives under the cluster's name.
#[must_use]
pub fn survey(
    cluster: &ValidatedCluster,
    archive: &Archive,
    retained: Option<&Retained>,
) -> TaskObjects {
    let mut command = Command::new("survey", cluster, &archive.store, &directory(cluster));
    command.require_encryption(&archive.store);
    let subject = retained.map(Retained::subject);
    let store = Some(&archive.store);
    let mut objects = survey_objects(cluster, Task::Survey, command, store, subject.as_deref());
    // These flags are not hashed, because the result must stand while the volumes are being replaced.
    if let (Some(retained), Some(spec)) = (retained, &mut objects.pod.spec) {
        let mut flags = Command::default();
        flags.flag("retained", &retained.id);
        flags.switch("watch", retained.are_copies);
        let arguments = spec.containers[0].args.get_or_insert_default();
        arguments.extend(flags.arguments);
    }
    objects
}

/// Builds the pod that finds out what the source of `bootstrap` holds. `None` if it names no source.
#[must_use]
pub fn source_survey(cluster: &ValidatedCluster, bootstrap: &Bootstrap) -> Option<TaskObjects> {
    let (store, mut command) = if let Some(restore) = &bootstrap.restore {
        (Some(&restore.store), on_archive("survey", cluster, restore))
    } else if let Some(source) = &bootstrap.etcd {
        (None, Command::on_etcd("survey", source))
    } else {
        let snapshot = bootstrap.etcd_snapshot.as_ref()?;
        let mut command = Command::new("survey", cluster, &snapshot.store, "");
        command.flag("etcd-snapshot", &snapshot.path);
        (Some(&snapshot.store), command)
    };
    command.switch("source", true);
    Some(survey_objects(
        cluster,
        Task::SourceSurvey,
        command,
        store,
        None,
    ))
}

fn survey_objects(
    cluster: &ValidatedCluster,
    task: Task,
    mut command: Command,
    store: Option<&Store>,
    subject: Option<&str>,
) -> TaskObjects {
    command.report_result();
    let mut spec = pod_spec(cluster, command, "OnFailure");
    // It may run beside all nodes, on full hosts. A node's limits stay, which a quota may require.
    let resources = spec.containers[0].resources.get_or_insert_default();
    resources.requests = Some(quantities(ARCHIVER_REQUESTS));
    objects(cluster, task, store, spec, subject)
}

/// Builds the pod that fills the first node's PVC, whose UID is `pvc_uid`. `None` if `bootstrap`
/// names no source.
#[must_use]
pub fn restore(
    cluster: &ValidatedCluster,
    bootstrap: &Bootstrap,
    pvc_uid: &str,
) -> Option<TaskObjects> {
    let (store, revisions, command) = if let Some(restore) = &bootstrap.restore {
        let command = on_archive("restore", cluster, restore);
        (Some(&restore.store), restore.revisions, command)
    } else if let Some(source) = &bootstrap.etcd {
        let mut command = Command::on_etcd("restore", source);
        command.switch("follow", source.follow);
        command.switch("allow-missing-writes", source.allow_missing_writes);
        command.switch("allow-missing-keys", source.allow_missing_keys);
        command.optional("quota-backend-bytes", quota(cluster));
        (None, source.effective_revisions(), command)
    } else {
        let snapshot = bootstrap.etcd_snapshot.as_ref()?;
        let mut command = Command::new("restore", cluster, &snapshot.store, "");
        command.flag("etcd-snapshot", &snapshot.path);
        command.switch("skip-hash-check", snapshot.skip_hash_check);
        command.require_encryption(&snapshot.store);
        command.optional("quota-backend-bytes", quota(cluster));
        (Some(&snapshot.store), snapshot.revisions, command)
    };
    Some(fill_first_node(cluster, command, store, revisions, pvc_uid))
}

/// Builds the pod that fills that PVC from the archive `id` under the cluster's own name. With
/// `unless_in_use`, it restores nothing if another cluster still writes the archive.
#[must_use]
pub fn restore_archive(
    cluster: &ValidatedCluster,
    archive: &Archive,
    id: &str,
    unless_in_use: bool,
    pvc_uid: &str,
) -> TaskObjects {
    let requested = cluster.backups.bootstrap.as_deref();
    let requested = requested.and_then(|bootstrap| latest_request(cluster, bootstrap));
    let mut restore = requested.map_or_else(|| Restore::new(archive.store.clone()), Clone::clone);
    restore.cluster_id = Some(id.to_owned());
    let mut command = on_archive("restore", cluster, &restore);
    command.switch("unless-in-use", unless_in_use);
    let store = Some(&restore.store);
    let mut objects = fill_first_node(cluster, command, store, restore.revisions, pvc_uid);
    // The pod uses the archiver's account, because that is the one with access to this store.
    if let (None, Some(account), Some(spec)) =
        (requested, &mut objects.account, &mut objects.pod.spec)
    {
        account.metadata.name = Some(Task::Archive.account_name(&cluster.name));
        spec.service_account_name.clone_from(&account.metadata.name);
    }
    objects
}

/// Whether `restore` reads the archives under the cluster's own name.
pub(crate) fn is_own_name(cluster: &ValidatedCluster, restore: &Restore) -> bool {
    source_directory(cluster, restore) == directory(cluster)
}

/// The restore of `bootstrap`, if it only asks for the latest state in the cluster's own backups.
pub(crate) fn latest_request<'a>(
    cluster: &ValidatedCluster,
    bootstrap: &'a Bootstrap,
) -> Option<&'a Restore> {
    let (restore, archive) = (
        bootstrap.restore.as_ref()?,
        cluster.backups.archive.as_ref()?,
    );
    let is_own = is_own_name(cluster, restore)
        && location(cluster, &restore.store) == location(cluster, &archive.store);
    let is_narrowed =
        restore.target.is_some() || restore.cluster_id.is_some() || restore.history.is_some();
    (is_own && !is_narrowed).then_some(restore)
}

fn fill_first_node(
    cluster: &ValidatedCluster,
    mut command: Command,
    store: Option<&Store>,
    revisions: Revisions,
    pvc_uid: &str,
) -> TaskObjects {
    let revisions = match revisions {
        Revisions::Jump => "jump",
        Revisions::Keep => "keep",
    };
    command.flag("revisions", revisions);
    command.flag("name", first_node(cluster));
    command.flag("cluster-id", &cluster.id);
    // The pod may run again, and must then leave the data alone.
    command.switch("if-empty", true);
    command.data(pod::claim(first_node(cluster)));
    if cluster.format_level > LEVEL_MIN {
        command.variable("STANDBY_FORMAT_LEVEL", cluster.format_level);
    }
    let spec = pod_spec(cluster, command, "OnFailure");
    objects(cluster, Task::Restore, store, spec, Some(pvc_uid))
}

fn quota(cluster: &ValidatedCluster) -> Option<&str> {
    let options = &cluster.pod.interface_options;
    let mut flags = options.flags.iter().chain(&options.optional_flags);
    flags.find_map(|flag| flag.strip_prefix("--quota-backend-bytes="))
}

fn source_directory(cluster: &ValidatedCluster, restore: &Restore) -> String {
    let namespace = restore.namespace.as_ref().unwrap_or(&cluster.namespace);
    let name = restore.name.as_ref().unwrap_or(&cluster.name);
    format!("/{namespace}/{name}")
}

/// Starts the command `verb` on the archive and the target that `restore` names.
fn on_archive(verb: &str, cluster: &ValidatedCluster, restore: &Restore) -> Command {
    let directory = source_directory(cluster, restore);
    let mut command = Command::new(verb, cluster, &restore.store, &directory);
    command.optional("source-cluster-id", restore.cluster_id.as_ref());
    command.require_encryption(&restore.store);
    command.optional("history", restore.history);
    let target = restore.target.clone().unwrap_or_default();
    command.optional("time", target.time);
    command.optional("revision", target.revision);
    command.optional("tid", target.tid);
    command
}
