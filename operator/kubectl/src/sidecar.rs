//! `sidecar`: the patch that does by hand what the chart's `MutatingAdmissionPolicy` does for a
//! labeled pod. Both use the same names, so the policy leaves a patched pod alone.

use std::io::Write;

use k8s_openapi::api::core::v1::{Container, LocalObjectReference, Pod, ServiceAccount};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use standby_api::{Client, StandbyCluster, StandbyView, addresses, names};

use crate::cli::{Format, Sidecar};
use crate::client::{ApiCall, ApiClient};
use crate::cluster::{full_name, refused};
use crate::error::Result;
use crate::limits::{
    SIDECAR_CONNECTIONS_MAX, SIDECAR_PROBE_DELAY_SECONDS, SIDECAR_PROBE_DELAY_WITH_ISTIO_SECONDS,
    SIDECAR_PROBE_PORT,
};
use crate::output::{Output, note, yaml};
use crate::resources::{Constraints, SMALL};

/// The user of the node image.
pub(crate) const IMAGE_USER: u32 = 65_532;

/// The settings that depend on the Kubernetes cluster. Unlike the policy, a patch cannot look at the pod.
struct Platform {
    resources: Value,
    security_context: Value,
    probe_delay_seconds: u32,
}

impl Platform {
    async fn read(client: &ApiClient, args: &Sidecar) -> Self {
        let mut resources = Constraints::read(client, &client.namespace)
            .await
            .fit(SMALL);
        for (resource, amount) in [("cpu", &args.cpu), ("memory", &args.memory)] {
            if amount.is_some() {
                resources["requests"][resource] = json!(amount);
                resources["limits"][resource] = json!(amount);
            }
        }
        // The pod may run as root. OpenShift assigns the user itself, and refuses a fixed one.
        let mut security_context = restricted();
        if client
            .discovery("/apis/security.openshift.io")
            .await
            .is_some()
        {
            security_context["runAsNonRoot"] = Value::Null;
        } else {
            security_context["runAsUser"] = IMAGE_USER.into();
        }
        let probe_delay_seconds = match client.discovery("/apis/networking.istio.io").await {
            Some(_) => SIDECAR_PROBE_DELAY_WITH_ISTIO_SECONDS,
            None => SIDECAR_PROBE_DELAY_SECONDS,
        };
        Self {
            resources,
            security_context,
            probe_delay_seconds,
        }
    }
}

/// The security context of a container that meets the Pod Security Standard `restricted`.
pub(crate) fn restricted() -> Value {
    json!({
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": true,
        "runAsNonRoot": true,
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

/// Prints a strategic merge patch for the pod template of a workload.
pub(crate) async fn print<W: Write>(
    client: &ApiClient,
    args: &Sidecar,
    output: &mut Output<W>,
) -> Result<()> {
    let mut names: Vec<Option<&str>> = args.clusters.iter().map(|name| Some(&**name)).collect();
    if names.is_empty() {
        names.push(None);
    }
    let platform = Platform::read(client, args).await;
    let mut containers = Vec::new();
    let mut aliases = Vec::new();
    let mut pull_secrets = Vec::new();
    for (name, position) in names.into_iter().zip(0..) {
        let cluster = client.find(name).await?;
        let (node, secrets) = node_container(client, &cluster).await?;
        let id = required_id(client, &cluster).await?;
        containers.push(container(
            &cluster,
            &node,
            id.as_deref(),
            position,
            &platform,
        ));
        pull_secrets.extend(secrets);
        aliases.push(host_alias(&cluster, &args.cluster_domain, position));
    }
    let mut pod = json!({"initContainers": containers, "hostAliases": aliases});
    if !pull_secrets.is_empty() {
        if args.pull_secrets || !may_inherit_pull_secrets(client).await {
            pod["imagePullSecrets"] = json!(pull_secrets);
        } else {
            note(
                "note: the nodes use a pull secret; if the pod has none for their image, add --pull-secrets",
            );
        }
    }
    let patch = json!({"spec": {"template": {"spec": pod}}});
    match output.format() {
        Format::Json => output.write(&format!("{patch:#}\n")),
        Format::Text | Format::Yaml => output.write(&yaml(&patch)?),
    }
}

/// Whether the pod may get pull secrets from its service account. It would lose those if the patch
/// gave it any of its own.
async fn may_inherit_pull_secrets(client: &ApiClient) -> bool {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.kube.clone(), &client.namespace);
    let call = ApiCall::new("list", "serviceaccounts", Some(&client.namespace));
    let listed = call.run(accounts.list(&ListParams::default())).await;
    !listed.is_ok_and(|accounts| {
        accounts
            .iter()
            .all(|account| account.image_pull_secrets.is_none())
    })
}

/// A node's container and pull secrets. The relay is a command of that image.
async fn node_container(
    client: &ApiClient,
    cluster: &StandbyCluster,
) -> Result<(Container, Vec<LocalObjectReference>)> {
    let namespace = cluster.namespace().unwrap_or_default();
    let pods: Api<Pod> = Api::namespaced(client.kube.clone(), &namespace);
    let name = cluster.name_any();
    let selector = format!("{}={name},{}", names::LABEL_CLUSTER, names::LABEL_INSTANCE);
    let call = ApiCall::new("list", "pods", Some(&namespace));
    let params = ListParams::default().labels(&selector);
    let listed = call.run(pods.list(&params)).await?;
    let found = listed.into_iter().find_map(|pod| {
        let spec = pod.spec?;
        let mut containers = spec.containers.into_iter();
        let node = containers.find(|container| container.name == "node")?;
        Some((node, spec.image_pull_secrets.unwrap_or_default()))
    });
    found.ok_or_else(|| {
        let why = format!("{} has no pod to take the image from", full_name(cluster));
        refused(why, "try again once the cluster runs")
    })
}

/// The cluster's ID, if no certificate keeps clients from another cluster. Otherwise the relay
/// learns it, and so also follows a cluster that is restored under the same name.
async fn required_id(client: &ApiClient, cluster: &StandbyCluster) -> Result<Option<String>> {
    if cluster.spec.tls.client != Client::Disabled {
        return Ok(None);
    }
    let namespace = cluster.namespace().unwrap_or_default();
    let views: Api<StandbyView> = Api::namespaced(client.kube.clone(), &namespace);
    let call = ApiCall::new("get", "standbyviews.standby.dev", Some(&namespace));
    let view = call.run(views.get(&cluster.name_any())).await?;
    Ok(Some(view.spec.cluster_id))
}

/// An uncommon address, because the patch replaces the names that the pod already has for it.
fn loopback(position: u16) -> String {
    format!("127.23.79.{}", position + 1)
}

fn container(
    cluster: &StandbyCluster,
    node: &Container,
    id: Option<&str>,
    position: u16,
    platform: &Platform,
) -> Value {
    let profile = cluster.spec.interface.profile();
    let client_port = profile.read_write_port;
    let probe_port = SIDECAR_PROBE_PORT + position;
    let address = loopback(position);
    let nodes = addresses::nodes_service_name(&cluster.name_any());
    let namespace = cluster.namespace().unwrap_or_default();
    let mut args = vec![
        "relay".to_owned(),
        format!("--nodes={nodes}.{namespace}.svc:{client_port}"),
        format!("--listen={address}:{client_port}"),
        format!("--probe-listen=0.0.0.0:{probe_port}"),
        format!("--max-connections={SIDECAR_CONNECTIONS_MAX}"),
    ];
    let read_only = profile.read_only_port;
    args.extend(read_only.map(|port| format!("--read-listen={address}:{port}")));
    if cluster
        .spec
        .relay
        .as_ref()
        .and_then(|relay| relay.member_ports)
        == Some(true)
    {
        let members = addresses::MEMBER_PORTS.map(|port| format!("{address}:{port}"));
        args.push(format!("--member-listen={}", members.join(",")));
    }
    args.extend(id.map(|id| format!("--cluster-id={id}")));
    let name = match position {
        0 => "standby-relay".to_owned(),
        _ => format!("standby-relay-{}", position + 1),
    };
    let probe = json!({"path": "/livez", "port": probe_port});
    json!({
        "name": name,
        "image": node.image,
        "restartPolicy": "Always",
        "args": args,
        // This removes the probe of an earlier patch, which Istio can keep from ever succeeding.
        "startupProbe": null,
        "livenessProbe": {
            "httpGet": probe,
            "initialDelaySeconds": platform.probe_delay_seconds,
            "periodSeconds": 1,
            "timeoutSeconds": 2,
            "failureThreshold": 2,
            "terminationGracePeriodSeconds": 1,
        },
        "resources": platform.resources,
        "securityContext": platform.security_context,
    })
}

fn host_alias(cluster: &StandbyCluster, domain: &str, position: u16) -> Value {
    let service = addresses::relay_name(&cluster.name_any());
    let qualified = format!("{service}.{}", cluster.namespace().unwrap_or_default());
    let hostnames = [
        format!("{qualified}.svc.{domain}"),
        format!("{qualified}.svc"),
        qualified,
        service,
    ];
    json!({"ip": loopback(position), "hostnames": hostnames})
}
