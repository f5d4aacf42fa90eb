//! The clients' pods.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use serde_json::Value;
use standby_api::{Interface, addresses};
use standby_diagnosis::selftest::{Request, Target};

use super::agent::Agent;
use super::manifests::{self, CLIENT_CONTAINER, CREDENTIALS, LABEL};
use super::report::{Finding, Step};
use super::scratch::{Scratch, retry, text};
use crate::cli::Selftest;
use crate::client::{ApiCall, items};
use crate::error::Error;
use crate::resources::Constraints;

pub(super) struct Client {
    pub agent: Agent,
    pub host: String,
    pub has_sidecar: bool,
    /// Whether its connections are known to go through its own relay.
    pub is_relayed: bool,
}

impl Client {
    /// Creates a pod, and starts an agent in it.
    pub async fn start(scratch: &Scratch<'_>, manifest: Value, args: &Selftest) -> Step<Self> {
        let name = text(&manifest["metadata"]["name"]).to_owned();
        let manifest: Pod = serde_json::from_value(manifest).map_err(Error::from)?;
        let pods: Api<Pod> = Api::namespaced(scratch.client.kube.clone(), &scratch.namespace);
        let call = ApiCall::new("create", "pods", Some(&scratch.namespace));
        match call
            .run(pods.create(&PostParams::default(), &manifest))
            .await
        {
            // Admission uses the same status code as a missing permission.
            Err(Error::Forbidden { message, .. } | Error::Api { message, .. })
                if !message.contains("cannot create resource") =>
            {
                return Err(Finding::failed(
                    message,
                    "raise that quota, or meet that policy, for example with --client-label",
                ));
            }
            created => created?,
        };
        let pod = retry(args.timeout, async || {
            let mut all = scratch.labeled("pods", LABEL).await?.into_iter();
            let pod = all
                .find(|pod| pod["metadata"]["name"] == *name)
                .unwrap_or_default();
            if is_ready(&pod) || pod["status"]["phase"] == "Failed" {
                Ok(pod)
            } else {
                Err(not_running(&name, &pod))
            }
        })
        .await?;
        if !is_ready(&pod) {
            return Err(not_running(&name, &pod));
        }
        let host = text(&pod["spec"]["nodeName"]).to_owned();
        let mut agent = Agent::start(scratch, &name, CLIENT_CONTAINER)?;
        agent.description = format!("the client on {host}");
        // Without any connection, this only shows that the agent runs.
        agent
            .ask::<()>(&Request::Connect(target(scratch), 0), "")
            .await?;
        let has_sidecar = items(&pod["spec"]["initContainers"])
            .iter()
            .any(|container| container["name"] == "standby-relay");
        Ok(Self {
            agent,
            host,
            has_sidecar,
            is_relayed: false,
        })
    }
}

pub(super) async fn start(
    scratch: &Scratch<'_>,
    args: &Selftest,
    constraints: &Constraints,
    clients: &mut Vec<Client>,
) -> Step {
    let node = scratch.any_node().await?;
    let start_one = |number| {
        let manifest = manifests::client(
            &scratch.cluster,
            &node,
            &format!("client-{number}"),
            args,
            constraints,
        );
        Client::start(scratch, manifest, args)
    };
    *clients = try_join_all((1..=args.hosts).map(start_one)).await?;
    Ok(Finding::passed(format!(
        "clients run on {}",
        hosts(clients.iter()).join(", ")
    )))
}

/// The clients for the load. If any has a relay, those without one would only distort the pauses.
pub(super) fn writers(clients: &mut [Client]) -> Vec<&mut Client> {
    let any_is_relayed = clients.iter().any(|client| client.is_relayed);
    clients
        .iter_mut()
        .filter(|client| client.is_relayed == any_is_relayed)
        .collect()
}

pub(super) fn hosts<'a>(clients: impl Iterator<Item = &'a Client>) -> Vec<String> {
    let distinct: BTreeSet<String> = clients.map(|client| client.host.clone()).collect();
    distinct.into_iter().collect()
}

/// The address that applications would use.
pub(super) fn target(scratch: &Scratch<'_>) -> Target {
    let spec = &scratch.cluster.spec;
    Target {
        host: match spec.relay {
            Some(_) => addresses::relay_name(&scratch.name),
            None => format!("{}-rw", scratch.name),
        },
        port: spec.interface.profile().read_write_port,
        member_ports: Vec::new(),
        is_zeo: spec.interface == Interface::Zeo,
        credentials: (spec.tls.client != standby_api::Client::Disabled).then(|| CREDENTIALS.into()),
        is_relayed: false,
    }
}

pub(super) fn is_ready(pod: &Value) -> bool {
    let mut conditions = items(&pod["status"]["conditions"]).iter();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn not_running(name: &str, pod: &Value) -> Finding {
    let status = &pod["status"];
    let containers = items(&status["initContainerStatuses"])
        .iter()
        .chain(items(&status["containerStatuses"]));
    let stopped = containers.flat_map(|container| {
        [
            &container["state"]["waiting"],
            &container["state"]["terminated"],
        ]
    });
    let cause = stopped
        .chain(items(&status["conditions"]))
        .find_map(|state| state["message"].as_str());
    Finding::failed(
        format!(
            "{name} does not run: {}",
            cause.unwrap_or("it is still starting")
        ),
        "the pod needs a free host, and a node image that it can pull",
    )
}
