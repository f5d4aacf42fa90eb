//! `restore`: the manifest of a new cluster that starts from another's backups.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use kube::ResourceExt;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use standby_api::backup::CONDITION_RESTORED;
use standby_api::names;
use standby_api::v1alpha1::reasons::{BackupReason, ConditionReason};
use standby_api::v1alpha1::{
    Interface, OrderOutcome, StandbyCluster, StandbyClusterSpec, StandbyClusterStatus,
};
use tokio::time::{Instant, sleep};

use crate::cli::{Format, Restore};
use crate::client::ApiClient;
use crate::cluster::{backup_spec, condition, full_name, true_condition};
use crate::document::{ChangeDocument, Header, OutcomeDocument};
use crate::error::{Error, Result};
use crate::limits::{self, ms};
use crate::output::{Output, ProgressLine};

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
    let manifest = manifest(&source, args, &client.namespace)?;
    if !args.apply {
        let text = match output.format() {
            Format::Json => format!("{manifest:#}\n"),
            Format::Text | Format::Yaml => serde_yaml::to_string(&manifest)?,
        };
        return output.write(&text).map(|()| None);
    }
    let Some(created) = client.create(&serde_json::from_value(manifest)?).await? else {
        return Err(Error::Refused {
            why: format!("{}/{} exists already", client.namespace, args.name),
            suggestion: Some("a restore always creates a cluster: choose another name".into()),
        });
    };
    let mut document = ChangeDocument {
        header: Header::of("Change", &created),
        verb: "restore",
        dry_run: false,
        changed: true,
        patch: None,
        message: format!("restoring from the backups of {}", full_name(&source)),
        notes: Vec::new(),
        outcome: None,
    };
    let is_text = output.format() == Format::Text;
    if is_text || !args.wait {
        output.document(&document)?;
    }
    if !args.wait {
        return Ok(None);
    }
    let outcome = wait(client, &args.name, args.timeout, ProgressLine::new(is_text)).await?;
    let result = outcome.outcome;
    if is_text {
        output.write(&crate::render::outcome(&outcome))?;
    } else {
        document.outcome = Some(outcome);
        output.document(&document)?;
    }
    Ok(Some(result))
}

/// Reads the `StandbyCluster` in a YAML file. `from` overrides its name, and its namespace too if
/// it has the form `NAMESPACE/NAME`.
fn read_source(path: &Path, from: Option<&str>, namespace: &str) -> Result<StandbyCluster> {
    let unusable = |why: String| Error::Usage(format!("--from-file {}: {why}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| unusable(error.to_string()))?;
    let mut found = Vec::new();
    for document in serde_yaml::Deserializer::from_str(&text) {
        let object = Value::deserialize(document).map_err(|error| unusable(error.to_string()))?;
        if object["kind"] == "StandbyCluster" {
            found.push(object);
        }
    }
    let [object] = <[Value; 1]>::try_from(found)
        .map_err(|all| unusable(format!("must hold one StandbyCluster, has {}", all.len())))?;
    let mut source: StandbyCluster =
        serde_json::from_value(object).map_err(|error| unusable(error.to_string()))?;
    // A saved status may describe an earlier cluster of this name.
    source.status = None;
    let metadata = &mut source.metadata;
    if let Some(from) = from {
        let (given, name) = from.split_once('/').unzip();
        metadata.name = Some(name.unwrap_or(from).to_owned());
        metadata.namespace = given.map(String::from).or(metadata.namespace.take());
    }
    metadata.namespace.get_or_insert_with(|| namespace.into());
    Ok(source)
}

/// The source's spec, without the fields that have their default, and with `bootstrap`.
fn manifest(source: &StandbyCluster, args: &Restore, namespace: &str) -> Result<Value> {
    let mut spec = source.spec.clone();
    if args.name != source.name_any() {
        spec.failover.preference.nodes.clear();
    }
    // `onCreate` would take precedence over `bootstrap`, and restore the latest state instead of the target.
    if let Some(backup) = &mut spec.backup {
        backup.on_create = None;
    }
    let defaults = json!(StandbyClusterSpec::for_unread());
    let mut spec: Map<String, Value> = serde_json::from_value(json!(spec))?;
    spec.retain(|field, value| {
        let is_default = field != "storage" && defaults.get(field) == Some(value);
        !is_default && !OMITTED_FIELDS.contains(&field.as_str())
    });
    let bootstrap = json!({"restore": restore_spec(source, args)?});
    spec.insert("bootstrap".into(), bootstrap);
    Ok(json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": {"name": args.name, "namespace": namespace},
        "spec": spec,
    }))
}

fn restore_spec(source: &StandbyCluster, args: &Restore) -> Result<Map<String, Value>> {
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
        "revisions": args.keep_revisions.then_some("Keep"),
    }))?;
    restore.retain(|_, value| !value.is_null());
    Ok(restore)
}

async fn wait(
    client: &ApiClient,
    name: &str,
    timeout: Duration,
    mut progress: ProgressLine,
) -> Result<OutcomeDocument> {
    let start = Instant::now();
    let namespace = &client.namespace;
    loop {
        let Some(cluster) = client.get(namespace, name).await? else {
            return Err(Error::Deleted(format!("{namespace}/{name}")));
        };
        let status = cluster.status.unwrap_or_default();
        if let Some((outcome, reason)) = outcome(&status) {
            return Ok(OutcomeDocument {
                outcome,
                reason,
                time: None,
            });
        }
        let last = status.why.unwrap_or("waiting for the operator".to_owned());
        progress.show(&last);
        if start.elapsed() >= timeout {
            return Err(Error::WaitTimeout {
                what: format!("{namespace}/{name}: restore"),
                seconds: timeout.as_secs(),
                last,
            });
        }
        sleep(ms(limits::WAIT_POLL_MS)).await;
    }
}

fn outcome(status: &StandbyClusterStatus) -> Option<(OrderOutcome, String)> {
    let final_reasons = [
        BackupReason::RestoreFailed.as_str(),
        ConditionReason::Invalid.as_str(),
    ];
    let stalled = true_condition(status, names::CONDITION_STALLED);
    if let Some(stalled) =
        stalled.filter(|stalled| final_reasons.contains(&stalled.reason.as_str()))
    {
        let reason = format!("{} (the cluster was not deleted)", stalled.message);
        return Some((OrderOutcome::Refused, reason));
    }
    let restored = condition(status, CONDITION_RESTORED)?;
    if restored.reason == BackupReason::NotRestored.as_str() {
        return Some((OrderOutcome::Refused, restored.message.clone()));
    }
    true_condition(status, names::CONDITION_READY)?;
    Some((OrderOutcome::Done, restored.message.clone()))
}
