//! `restore`: the manifest of a new cluster that starts from another's backups.

mod checks;
mod copy;
mod file;
mod outcome;

use std::io::Write;
use std::path::Path;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::{Map, Value, json};
use standby_api::backup::{ANNOTATION_EXPIRES_AT, ANNOTATION_RESTORE_REQUEST, LABEL_SCRATCH};
use standby_api::{Interface, OrderOutcome, StandbyCluster, StandbyClusterSpec, names, quantity};

pub(crate) use self::checks::require_objects;
pub(crate) use self::outcome::wait;
use crate::cli::{Format, Restore};
use crate::client::{ApiCall, ApiClient};
use crate::cluster::{backup_spec, full_name};
use crate::document::{ChangeDocument, Header};
use crate::error::{Error, Result};
use crate::limits::{self, ms};
use crate::output::{Output, note, yaml};
use crate::terminal::interrupted;

/// The fields of the source's spec that would not suit a new, independent cluster.
const OMITTED_FIELDS: [&str; 4] = ["bootstrap", "feed", "hibernated", "replicaOf"];

/// Prints the manifest or creates the cluster. Returns the outcome that `--wait` waited for.
pub(crate) async fn restore<W: Write>(
    client: &ApiClient,
    args: &Restore,
    output: &mut Output<W>,
) -> Result<Option<OrderOutcome>> {
    let source = match &args.from_file {
        Some(path) => read_source(path, args.from.as_deref(), &client.namespace)?,
        None => client.find(args.from.as_deref()).await?,
    };
    let (manifest, mut notes) = prepare(client, source.clone(), args).await?;
    if !args.apply {
        for text in notes {
            note(&format!("warning: {text}"));
        }
        let text = match output.format() {
            Format::Json => format!("{manifest:#}\n"),
            Format::Text | Format::Yaml => yaml(&manifest)?,
        };
        return output.write(&text).map(|()| None);
    }
    let is_text = output.format() == Format::Text;
    let wanted = serde_json::from_value(manifest)?;
    let (cluster, is_new) = create(client, &source, &wanted).await?;
    if let Some(expiry) = cluster.expiry() {
        notes.push(format!("the operator deletes this copy at {expiry}"));
    } else {
        client.disown(&cluster).await;
    }
    let message = match cluster.creation_timestamp().filter(|_| !is_new) {
        Some(time) => format!("this restore was begun at {}", time.0),
        None => format!("restoring from the backups of {}", full_name(&source)),
    };
    let mut document = ChangeDocument {
        header: Header::of("Change", &cluster),
        verb: "restore",
        dry_run: false,
        changed: is_new,
        patch: None,
        message,
        notes,
        outcome: None,
    };
    if is_text || !args.wait {
        output.document(&document)?;
    }
    if !args.wait {
        return Ok(None);
    }
    let mut outcome = tokio::select! {
        outcome = wait(client, &args.name, args.timeout) => outcome?.1,
        () = interrupted() => return Err(Error::Interrupted(what_goes_on(&cluster))),
    };
    let result = outcome.outcome;
    if result == OrderOutcome::Refused {
        outcome.reason += " (the cluster was not deleted)";
    }
    if is_text {
        output.write(&crate::render::outcome(&outcome))?;
        let options = crate::render::options(&document.header, &outcome.options);
        output.write(&options.unwrap_or_default())?;
    } else {
        document.outcome = Some(outcome);
        output.document(&document)?;
    }
    Ok(Some(result))
}

fn what_goes_on(cluster: &StandbyCluster) -> String {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    // A relative --time would stand for another time by then.
    let time = checks::target_time(cluster).map_or_default(|time| format!(", with --time {time}"));
    format!(
        "the restore goes on. To wait for it, repeat the command{time}. To stop it: kubectl -n \
         {namespace} delete standbycluster {name}"
    )
}

/// The manifest of the new cluster in the client's namespace, and notes on how it differs from `source`.
pub(crate) async fn prepare(
    client: &ApiClient,
    mut source: StandbyCluster,
    args: &Restore,
) -> Result<(Value, Vec<String>)> {
    let mut notes = Vec::new();
    if let Err(error) = adopt_grown_size(client, &mut source).await {
        notes.push(format!(
            "storage.size is too small if the source's volumes have grown: {error}"
        ));
    }
    let replaces_source =
        args.replaces_source || (args.from_file.is_some() && !exists(client, &source).await);
    let namespace = &client.namespace;
    let manifest = manifest(&source, args, namespace, replaces_source, &mut notes)?;
    Ok((manifest, notes))
}

/// Creates `wanted` if the checks pass, or finds the cluster that the same request has created. Returns
/// whether the cluster is new.
pub(crate) async fn create(
    client: &ApiClient,
    source: &StandbyCluster,
    wanted: &StandbyCluster,
) -> Result<(StandbyCluster, bool)> {
    if let Some(begun) = checks::begun(client, wanted).await? {
        return Ok((begun, false));
    }
    checks::references(client, wanted).await?;
    checks::time(client, source, wanted).await?;
    // A printed manifest has no request, because it may be applied again long after its restore.
    let mut requested = wanted.clone();
    let now = Timestamp::now().to_string();
    (requested.annotations_mut()).insert(ANNOTATION_RESTORE_REQUEST.to_owned(), now);
    let created = client.create(&requested).await?;
    Ok((
        created.ok_or_else(|| checks::name_is_taken(wanted, None))?,
        true,
    ))
}

/// The value of the annotation that lets a scratch copy live for `life_ms` from now.
pub(crate) fn expiry_after(life_ms: u64) -> String {
    format!("{:.0}", Timestamp::now() + ms(life_ms))
}

/// Reads the `StandbyCluster` in a YAML file. `from` overrides its name, and its namespace too if
/// it has the form `NAMESPACE/NAME`.
pub(crate) fn read_source(
    path: &Path,
    from: Option<&str>,
    namespace: &str,
) -> Result<StandbyCluster> {
    let unusable = |why: String| Error::Usage(format!("--from-file {}: {why}", path.display()));
    let mut source = file::read(path).map_err(unusable)?;
    let metadata = &mut source.metadata;
    if let Some(from) = from {
        let (given, name) = from.split_once('/').unzip();
        metadata.name = Some(name.unwrap_or(from).to_owned());
        metadata.namespace = given.map(String::from).or(metadata.namespace.take());
    }
    if metadata.name.as_deref().is_none_or(str::is_empty) {
        return Err(unusable(
            "it has no metadata.name; add one, or pass --from".to_owned(),
        ));
    }
    metadata.namespace.get_or_insert_with(|| namespace.into());
    Ok(source)
}

/// In doubt the source counts as gone, so that the new cluster keeps its protection.
async fn exists(client: &ApiClient, source: &StandbyCluster) -> bool {
    let (namespace, name) = (source.namespace().unwrap_or_default(), source.name_any());
    matches!(client.get(&namespace, &name).await, Ok(Some(_)))
}

pub(crate) async fn list_pvcs(
    client: &ApiClient,
    namespace: &str,
    labels: &str,
) -> Result<Vec<PersistentVolumeClaim>> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.kube.clone(), namespace);
    let params = ListParams::default().labels(labels);
    let call = ApiCall::new("list", "persistentvolumeclaims", Some(namespace));
    let list = call.run(api.list(&params)).await?;
    Ok(list.items)
}

/// Raises `storage.size` to what the source's volumes have grown to, so that the data fits.
async fn adopt_grown_size(client: &ApiClient, source: &mut StandbyCluster) -> Result<()> {
    let Some(max) = source.spec.storage.max_size.clone() else {
        return Ok(());
    };
    let namespace = source.namespace().unwrap_or_default();
    let own = format!(
        "{}={},!{}",
        names::LABEL_CLUSTER,
        source.name_any(),
        names::LABEL_GROUP
    );
    let pvcs = list_pvcs(client, &namespace, &own).await?;
    let size = &mut source.spec.storage.size;
    let requests = pvcs
        .into_iter()
        .filter_map(|pvc| pvc.spec?.resources?.requests?.remove("storage"));
    let largest = requests.chain([size.clone()]).max_by_key(quantity::whole);
    if let Some(largest) = largest {
        *size = std::cmp::min_by_key(largest, max, quantity::whole);
    }
    Ok(())
}

/// The source's spec, without the fields that have their default, and with `bootstrap`. Adds to `notes`
/// where it differs in other ways.
fn manifest(
    source: &StandbyCluster,
    args: &Restore,
    namespace: &str,
    replaces_source: bool,
    notes: &mut Vec<String>,
) -> Result<Value> {
    let mut spec = source.spec.clone();
    let is_neighbor = source.namespace().as_deref() == Some(namespace);
    // A cluster with the source's name and namespace can only be its successor.
    let is_copy = args.name != source.name_any() || !is_neighbor;
    if args.scratch && !is_copy {
        return Err(Error::Usage(format!(
            "--scratch needs another name than {}, whose volumes the copy could adopt and delete",
            args.name
        )));
    }
    let mut restore = restore_spec(source, args, is_copy)?;
    let mut metadata = copy::metadata(source, is_copy);
    (metadata.name, metadata.namespace) = (Some(args.name.clone()), Some(namespace.to_owned()));
    if args.scratch {
        copy::reduce_to_scratch(&mut spec);
        let expiry = expiry_after(limits::SCRATCH_LIFE_MS);
        (metadata.labels.get_or_insert_default()).insert(LABEL_SCRATCH.into(), args.name.clone());
        (metadata.annotations.get_or_insert_default()).insert(ANNOTATION_EXPIRES_AT.into(), expiry);
    }
    if is_copy {
        let mut fields = json!(spec);
        let removed = copy::remove_exclusive(&mut fields).join(", ");
        spec = serde_json::from_value(fields)?;
        if !removed.is_empty() {
            notes.push(format!(
                "left out, because a copy cannot share them with its source: {removed}"
            ));
        }
        if spec.deletion_protection && !replaces_source {
            spec.deletion_protection = false;
            notes.push(
                "the copy has no deletionProtection; if it replaces its source, use \
                 --replaces-source"
                    .into(),
            );
        }
        // A cloud trusts a ServiceAccount by its name, and the operator names it after the cluster.
        let identity = backup_spec(source)?.store.workload_identity.as_ref();
        if let Some(identity) = identity.filter(|identity| identity.service_account_name.is_none())
        {
            let backs_up = spec.backup.is_some();
            let mut accounts = Vec::from_iter(backs_up.then(|| format!("{}-backup", args.name)));
            if is_neighbor && args.from_file.is_none() {
                let account = format!("{}-backup", source.name_any());
                restore["store"]["workloadIdentity"] =
                    json!({"serviceAccountName": account, "podLabels": identity.pod_labels});
            } else {
                accounts.push(format!("{}-restore", args.name));
            }
            if !accounts.is_empty() {
                notes.push(format!(
                    "in your cloud, let the copy's ServiceAccounts access the store: {}",
                    accounts.join(", ")
                ));
            }
        }
    }
    let defaults = json!(StandbyClusterSpec::for_unread());
    let mut spec: Map<String, Value> = serde_json::from_value(json!(spec))?;
    spec.retain(|field, value| {
        let is_default = field != "storage" && defaults.get(field) == Some(value);
        !is_default && !OMITTED_FIELDS.contains(&field.as_str())
    });
    let bootstrap = json!({"restore": restore});
    spec.insert("bootstrap".into(), bootstrap);
    Ok(json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": metadata,
        "spec": spec,
    }))
}

fn restore_spec(
    source: &StandbyCluster,
    args: &Restore,
    is_copy: bool,
) -> Result<Map<String, Value>> {
    let target = match (args.time, args.revision, args.tid, source.spec.interface) {
        (Some(time), ..) => json!({"time": time}),
        (_, Some(revision), _, Interface::Etcd) => json!({"revision": revision}),
        (_, _, Some(tid), Interface::Zeo) => json!({"tid": format!("{tid:#018x}")}),
        (None, None, None, _) => Value::Null,
        (.., interface) => {
            let name = full_name(source);
            return Err(Error::Usage(format!(
                "--revision is for etcd and --tid for ZEO, and {name} has interface {interface:?}"
            )));
        }
    };
    let backup = source
        .status
        .as_ref()
        .and_then(|status| status.backup.as_ref());
    // With an ID, a successor would ask for one archive instead of the newest data of its name.
    let backup = backup.filter(|_| is_copy || !target.is_null() || args.history.is_some());
    let cluster_id = args
        .cluster_id
        .as_ref()
        .or(backup.map(|backup| &backup.cluster_id));
    let mut restore: Map<String, Value> = serde_json::from_value(json!({
        "store": backup_spec(source)?.store,
        "namespace": source.namespace(),
        "name": source.name_any(),
        "clusterId": cluster_id,
        "history": args.history,
        "target": target,
        "revisions": (args.keep_revisions || args.scratch).then_some("Keep"),
    }))?;
    restore.retain(|_, value| !value.is_null());
    Ok(restore)
}
