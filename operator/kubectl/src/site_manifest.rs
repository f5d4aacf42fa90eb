//! `site-manifest`: the objects that another site needs to replicate a cluster.

use std::io::Write;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};
use serde_json::{Map, Value, json};
use standby_api::site::{self, ENDPOINTS_MAX};
use standby_api::{StandbyCluster, names};

use crate::cli::{Format, SiteManifest};
use crate::client::{ApiCall, ApiClient};
use crate::cluster::{full_name, listed_site, refused};
use crate::error::{Error, Result};
use crate::output::{Output, yaml};

/// The fields of the spec that do not depend on the Kubernetes cluster.
const PORTABLE_FIELDS: [&str; 10] = [
    "interface",
    "instances",
    "durability",
    "reads",
    "resources",
    "tls",
    "image",
    "imagePullPolicy",
    "etcd",
    "zeo",
];

/// Prints the objects as a YAML stream, or as a JSON `List`. With `--existing`, prints a patch.
pub(crate) async fn print<W: Write>(
    client: &ApiClient,
    args: &SiteManifest,
    output: &mut Output<W>,
) -> Result<()> {
    if args.endpoints.len() > ENDPOINTS_MAX {
        return Err(Error::Usage(format!(
            "--endpoint may be given at most {ENDPOINTS_MAX} times"
        )));
    }
    let cluster = client.find(Some(&args.cluster)).await?;
    listed_site(&cluster, &args.site)?;
    if args.existing {
        // A partial object for `kubectl apply` would remove the fields that it omits.
        let patch = json!({"spec": {"replicaOf": replica_of(&cluster, args)?}});
        return output.write(&format!("{patch}\n"));
    }
    let mut objects = vec![secret_copy(
        &cluster,
        &issued(client, &cluster, args).await?,
    )];
    if !args.secret_only {
        objects.push(replica_cluster(&cluster, args)?);
    }
    if output.format() == Format::Json {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        return output.write(&format!("{list:#}\n"));
    }
    for object in &objects {
        output.write(&format!("---\n{}", yaml(object)?))?;
    }
    Ok(())
}

fn not_ready(why: String) -> Error {
    let suggestion = "try again in a moment, and check that the operator is running";
    refused(why, suggestion)
}

async fn issued(api: &ApiClient, cluster: &StandbyCluster, args: &SiteManifest) -> Result<Secret> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = site::site_secret_name(&cluster.name_any(), &args.site);
    let secrets: Api<Secret> = Api::namespaced(api.kube.clone(), &namespace);
    let call = ApiCall::new("get", "secrets", Some(&namespace));
    let found = call.run(secrets.get_opt(&name)).await?;
    found.ok_or_else(|| not_ready(format!("Secret {namespace}/{name} has not been issued yet")))
}

/// The name of the copy. It differs from the names of the Secrets that the other site issues.
fn copy_name(cluster: &StandbyCluster) -> String {
    format!("{}-upstream", cluster.name_any())
}

fn secret_copy(cluster: &StandbyCluster, issued: &Secret) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": copy_name(cluster)},
        "type": issued.type_,
        "data": issued.data,
    })
}

fn replica_of(cluster: &StandbyCluster, args: &SiteManifest) -> Result<Value> {
    let status = cluster
        .status
        .as_ref()
        .and_then(|status| status.site.as_ref());
    let status = status
        .ok_or_else(|| not_ready(format!("{} does not report its ID yet", full_name(cluster))))?;
    Ok(json!({
        "site": args.site,
        "clusterId": status.cluster_id,
        "endpoints": args.endpoints,
        "secretName": copy_name(cluster),
    }))
}

fn replica_cluster(cluster: &StandbyCluster, args: &SiteManifest) -> Result<Value> {
    let mut spec = new_spec(cluster, &args.home_name)?;
    spec.insert("replicaOf".into(), replica_of(cluster, args)?);
    Ok(json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": {"name": cluster.name_any()},
        "spec": spec,
    }))
}

/// A spec like the cluster's own, with a feed for the way back.
fn new_spec(cluster: &StandbyCluster, home: &str) -> Result<Map<String, Value>> {
    let mut spec: Map<String, Value> = serde_json::from_value(json!(cluster.spec))?;
    spec.retain(|field, value| PORTABLE_FIELDS.contains(&field.as_str()) && *value != json!({}));
    spec.insert("storage".into(), json!({"size": cluster.spec.storage.size}));
    let feed = json!({
        "serviceType": cluster.spec.feed.as_ref().map(|feed| feed.service_type),
        "sites": [{"name": home, "mayTakeOver": true}],
    });
    spec.insert("feed".into(), feed);
    Ok(spec)
}
