//! Writes a cluster's status. No other step depends on it.

use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use standby_api::{StandbyCluster, StandbyClusterStatus, names};

use crate::context::Context;
use crate::k8s::call::{ApiError, CallPolicy, MANAGER, call_api};
use crate::key::Key;
use crate::limits::STATUS_OMITTED_FIELDS_MAX;

/// What the API server has made of a status.
#[derive(Debug, Default)]
pub struct Receipt {
    /// The [`version`] of the resource after the write.
    pub version: Option<u64>,
    /// The fields that were left out, because the CRD is older than the operator.
    pub omitted: Vec<String>,
}

/// The `resourceVersion` as a number, which grows with every write.
pub fn version(resource: &StandbyCluster) -> Option<u64> {
    resource.metadata.resource_version.as_ref()?.parse().ok()
}

/// Applies the whole status, which removes fields that are no longer set.
///
/// An apply fails if the CRD lacks a field, so it is repeated without that one. Other kinds of writes
/// would prune the field, but later applies could not remove what they have set.
pub async fn write(
    context: &Context,
    key: &Key,
    status: &StandbyClusterStatus,
    policy: CallPolicy,
) -> Result<Receipt, ApiError> {
    // Alerts must not depend on the write, which fails while the API server is down.
    context.metrics.per_cluster.record_status(key, status);
    let clusters: Api<StandbyCluster> = Api::namespaced(context.client.clone(), &key.namespace);
    let mut object = json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": {"name": key.name},
        "status": status,
    });
    let params = PatchParams::apply(MANAGER).force();
    let mut receipt = Receipt::default();
    loop {
        let patch = Patch::Apply(&object);
        let call = clusters.patch_status(&key.name, &params, &patch);
        let error = match call_api(policy, "write the status", call).await {
            Ok(stored) => {
                receipt.version = version(&stored);
                return Ok(receipt);
            }
            Err(error) if error.is_not_found() => return Ok(receipt),
            Err(error) => error,
        };
        let field = undeclared_field(&error).filter(|field| {
            !receipt.omitted.contains(field) && receipt.omitted.len() < STATUS_OMITTED_FIELDS_MAX
        });
        let field = field.ok_or(error)?;
        remove(&mut object, &field);
        receipt.omitted.push(field);
    }
}

/// The path of the first field that the CRD lacks according to `error`, without the keys of list items.
fn undeclared_field(error: &ApiError) -> Option<String> {
    let ApiError::Kube { source, .. } = error else {
        return None;
    };
    let kube::Error::Api(status) = &**source else {
        return None;
    };
    let (before, _) = status
        .message
        .split_once(": field not declared in schema")?;
    let (_, path) = before.rsplit_once(" .status.")?;
    let outside_brackets: String = path.split(['[', ']']).step_by(2).collect();
    Some(format!("status.{outside_brackets}"))
}

/// Removes the field at `path`, from every item of the lists on the way.
fn remove(value: &mut Value, path: &str) {
    match (value, path.split_once('.')) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| remove(item, path)),
        (Value::Object(fields), None) => drop(fields.remove(path)),
        (Value::Object(fields), Some((name, rest))) => {
            if let Some(field) = fields.get_mut(name) {
                remove(field, rest);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;
