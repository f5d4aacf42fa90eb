//! `backups --unowned` and `--delete`: the archives that deleted clusters have left in a store.
//!
//! Only pods can reach the store, so `standby-node archives` runs in a cluster's archiver, or with
//! `--from-file` in a temporary pod.

mod manifests;
mod pod;

use std::collections::BTreeSet;
use std::process::Stdio;

use kube::ResourceExt as _;
use serde::Serialize;
use serde_json::Value;
use standby_api::backup::CONDITION_RESTORED;
use standby_api::reasons::BackupReason;
use standby_api::{StandbyCluster, names};
use standby_diagnosis::archives::Summary;
use tokio::process::Command;
use tokio::time::timeout;

use crate::cli::Backups;
use crate::client::{ApiCall, ApiClient, items};
use crate::cluster::{backup_spec, condition, full_name, refused, replica_status};
use crate::document::Header;
use crate::error::{Error, Result};
use crate::limits::{ARCHIVES_MS, ms};
use crate::output::quoted;
use crate::request::check_confirmation;
use crate::restore::{list_pvcs, read_source};
use crate::text::one_line;

/// The container that has access to the store.
const CONTAINER: &str = "backup";
/// The archiver's flags that give access to the store, apart from `--url`.
const STORE_FLAGS: [&str; 7] = [
    "--addressing",
    "--ca-dir",
    "--credentials-dir",
    "--endpoint",
    "--region",
    "--volume-dir",
    "--workload-identity",
];

/// Output of `backups --unowned` and `--delete`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ArchivesDocument {
    #[serde(flatten)]
    pub header: Header,
    /// The archive that was deleted, as `NAME/ID`.
    pub deleted: Option<String>,
    /// The archives without a cluster that remain.
    pub unowned: Vec<Summary>,
    /// The command that deletes one of them.
    #[serde(skip)]
    pub command: String,
}

pub(crate) async fn run(api: &ApiClient, args: &Backups) -> Result<ArchivesDocument> {
    let cluster = &match &args.from_file {
        Some(path) => read_source(path, args.cluster.as_deref(), &api.namespace)?,
        None => api.find(args.cluster.as_deref()).await?,
    };
    backup_spec(cluster)?;
    let namespace = cluster.namespace().unwrap_or_default();
    let api = &ApiClient {
        namespace: namespace.clone(),
        ..api.clone()
    };
    let archives = async |delete: Option<&str>| match args.from_file {
        Some(_) => Box::pin(pod::run(api, cluster, args.image.as_deref(), delete)).await,
        None => exec(api, cluster, delete).await,
    };
    let clusters = match api.list(Some(&namespace)).await {
        // A teardown may have removed the CRD already.
        Err(Error::NotInstalled(_)) => Vec::new(),
        listed => listed?,
    };
    // A retained PVC gives its ID to the next cluster with its name, which continues the archive.
    let pvcs = list_pvcs(api, &namespace, names::LABEL_CLUSTER).await?;
    let of_pvcs =
        (pvcs.iter()).filter_map(|pvc| pvc.annotations().get(names::ANNOTATION_CLUSTER_ID));
    let backups = (clusters.iter()).filter_map(|other| other.status.as_ref()?.backup.as_ref());
    let owned: BTreeSet<_> = of_pvcs
        .chain(backups.map(|backup| &backup.cluster_id))
        .collect();
    if let (Some(archive), Some(confirm)) = (&args.delete, &args.confirm) {
        check_confirmation(cluster, confirm)?;
        check_is_unused(archive, &owned, &clusters)?;
        archives(Some(archive)).await?;
    }
    let listed = archives(None).await?;
    let mut unowned: Vec<Summary> =
        serde_json::from_slice(&listed).map_err(|error| Error::Api {
            what: "the list of archives".to_owned(),
            message: error.to_string(),
        })?;
    unowned.retain(|archive| !owned.contains(&archive.cluster_id));
    Ok(ArchivesDocument {
        header: Header::of("Archives", cluster),
        deleted: args.delete.clone(),
        unowned,
        command: delete_command(api, cluster, args),
    })
}

fn delete_command(api: &ApiClient, cluster: &StandbyCluster, args: &Backups) -> String {
    let name = full_name(cluster);
    let mut words = vec![format!("kubectl standby backups {name}")];
    let file = args.from_file.iter().map(|path| path.display().to_string());
    words.extend(file.map(|file| format!("--from-file={}", quoted(&file))));
    words.extend(
        args.image
            .iter()
            .map(|image| format!("--image={}", quoted(image))),
    );
    words.extend(api.kubectl.repeated_flags());
    words.push(format!("--delete NAME/ID --cluster {name}"));
    words.join(" ")
}

/// The error in the output of a failed command.
fn cause(output: &str) -> String {
    let cause = output.lines().find_map(|line| line.strip_prefix("error: "));
    one_line(cause.unwrap_or(output.trim()))
}

fn check_is_unused(
    archive: &str,
    owned: &BTreeSet<&String>,
    clusters: &[StandbyCluster],
) -> Result<()> {
    let is_archive = |id: &String| archive.ends_with(&format!("/{id}"));
    // A restore is retried after a failure, and its source is the only backup until the next one.
    let may_need_it = |cluster: &&StandbyCluster| {
        let Some(status) = &cluster.status else {
            return true;
        };
        let without_source =
            [BackupReason::NoArchive, BackupReason::NotRestored].map(BackupReason::as_str);
        let is_restoring = condition(status, CONDITION_RESTORED).is_some_and(|restored| {
            restored.status != "True" && !without_source.contains(&restored.reason.as_str())
        });
        let is_source = (status.restored_from.iter()).any(is_archive);
        let has_base = (status.backup.iter()).any(|backup| !backup.bases.is_empty());
        let backs_up = cluster.spec.backup.is_some();
        // Until a cluster has started, any archive may turn out to be the one that it starts from.
        let is_undecided = status.epoch.is_none()
            && replica_status(cluster).is_none()
            && (backs_up || cluster.spec.bootstrap.is_some());
        is_restoring || is_undecided || is_source && backs_up && !has_base
    };
    if owned.iter().copied().any(is_archive) {
        let why = format!("{archive} belongs to a cluster, or to its retained PVCs");
        let suggestion = "--unowned lists the archives that can be deleted";
        return Err(refused(why, suggestion));
    }
    if let Some(cluster) = clusters.iter().find(may_need_it) {
        let why = format!("{} may still need {archive}", full_name(cluster));
        let suggestion = "wait until that cluster has started and has its own backup";
        return Err(refused(why, suggestion));
    }
    Ok(())
}

/// The archiver's flags for its store, with the URL of the namespace in place of the cluster's.
fn store_flags(pod: &Value) -> Vec<String> {
    let arguments = items(&pod["spec"]["containers"]).iter();
    let archiver = arguments.filter(|container| container["name"] == CONTAINER);
    let arguments = archiver.flat_map(|container| items(&container["args"]));
    let flag = |argument: &Value| {
        // The operator has escaped the text for the kubelet.
        let argument = argument.as_str()?.replace("$$", "$");
        match argument.split('=').next()? {
            "--url" => Some(argument.rsplit_once('/')?.0.to_owned()),
            name => STORE_FLAGS.contains(&name).then(|| argument.clone()),
        }
    };
    arguments.filter_map(flag).collect()
}

/// Lists the archives or deletes one, and returns the output.
async fn exec(api: &ApiClient, cluster: &StandbyCluster, delete: Option<&str>) -> Result<Vec<u8>> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = format!("{}-backup", cluster.name_any());
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let call = ApiCall::new("get", "pods", Some(&namespace));
    let pod: Value = api.raw(call, &path).await?;
    let finished = Command::new(&api.kubectl.program)
        .args(&api.kubectl.flags)
        .args(["exec", "--namespace", &namespace, "--container", CONTAINER])
        .args([&format!("pod/{name}"), "--", "/standby-node", "archives"])
        .args(store_flags(&pod))
        .args(delete.map(|archive| format!("--delete={archive}")))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let message = match timeout(ms(ARCHIVES_MS), finished).await {
        Ok(Ok(output)) if output.status.success() => return Ok(output.stdout),
        Ok(Ok(output)) => cause(&String::from_utf8_lossy(&output.stderr)),
        Ok(Err(error)) => format!("cannot run kubectl: {error}"),
        Err(_) => format!("no result within {:?}", ms(ARCHIVES_MS)),
    };
    let what = format!("pod {namespace}/{name}");
    Err(Error::Api { what, message })
}
