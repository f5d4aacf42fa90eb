//! The checks of how clients reach the cluster.

use std::net::SocketAddr;

use futures::future::join_all;
use serde_json::{Value, json};
use standby_api::{Relay, RelayFallback, RelayMode, addresses, names};
use standby_diagnosis::selftest::{Request, Target};

use super::agent::Agent;
use super::clients::{self, Client, is_ready, target};
use super::manifests;
use super::report::{Finding, Step};
use super::scratch::{Scratch, retry, text};
use crate::cli::Selftest;
use crate::client::items;
use crate::limits::{
    SELFTEST_CONNECTIONS, SELFTEST_SERVICE_MS, SELFTEST_STEP_MS, SIDECAR_PROBE_PORT, ms,
};
use crate::resources::Constraints;

const REPLICATION_PORT: u16 = 2380;
const PROBE_PORT: u16 = 2382;
const CHECK_RELAY: &str = "see the troubleshooting of docs/relay.md";

fn relay_settings<'a>(scratch: &'a Scratch<'_>) -> Step<&'a Relay> {
    let relay = scratch.cluster.spec.relay.as_ref();
    relay.ok_or_else(|| Finding::skipped("the cluster has no spec.relay"))
}

/// The advice for a client that cannot connect to the pods with `label`.
pub(super) fn allow_egress(label: &str) -> String {
    format!(
        "allow clients egress to DNS and to the pods with the label {label}, and exclude Standby's ports from any mesh \
         (docs/security.md#egress)"
    )
}

/// Writes on new connections to each of the relay's ports, and returns their number.
async fn connect(scratch: &Scratch<'_>, client: &mut Client, remedy: &str) -> Step<u64> {
    let mut ports = vec![target(scratch).port];
    if relay_settings(scratch)?.member_ports == Some(true) {
        ports.extend(addresses::MEMBER_PORTS);
    }
    for &port in &ports {
        let request = Request::Connect(
            Target {
                port,
                ..target(scratch)
            },
            SELFTEST_CONNECTIONS,
        );
        client.agent.ask::<()>(&request, remedy).await?;
    }
    Ok(SELFTEST_CONNECTIONS * ports.len() as u64)
}

/// One client connects at a time, so a relay's counter shows which connections it got.
pub(super) async fn host_relays(scratch: &Scratch<'_>, clients: &mut [Client]) -> Step {
    if relay_settings(scratch)?.mode == Some(RelayMode::Sidecar) {
        return Ok(Finding::skipped(
            "with mode: Sidecar, no relay runs on the hosts",
        ));
    }
    // The missing relay of another host must not keep these clients from being checked.
    let all_ready = scratch
        .wait_for(names::CONDITION_RELAY_READY, ms(SELFTEST_STEP_MS))
        .await;
    let relays = scratch.labeled("pods", names::LABEL_RELAY).await?;
    for client in &mut *clients {
        let Some(pod) = relays
            .iter()
            .find(|pod| pod["spec"]["nodeName"] == *client.host && is_ready(pod))
        else {
            all_ready?;
            return Err(Finding::failed(
                format!("{} has no ready relay", client.host),
                CHECK_RELAY,
            ));
        };
        let mut relay = Agent::start(scratch, text(&pod["metadata"]["name"]), "relay")?;
        let count = Request::RelayedConnections(PROBE_PORT);
        retry(ms(SELFTEST_SERVICE_MS), async || {
            let before: u64 = relay.ask(&count, CHECK_RELAY).await?;
            let opened = connect(scratch, client, &allow_egress(names::LABEL_RELAY)).await?;
            let relayed = relay.ask::<u64>(&count, CHECK_RELAY).await?.saturating_sub(before);
            if relayed >= opened {
                return Ok(());
            }
            Err(Finding::failed(
                format!("only {relayed} of {opened} connections from {} reached its own relay", client.host),
                "the network does not keep this Service's traffic on the host: use fallback: Direct or sidecars, \
                 and exclude Standby's ports from any mesh",
            ))
        })
        .await?;
        client.is_relayed = true;
    }
    all_ready?;
    Ok(Finding::passed(
        "each client writes through the relay on its own host",
    ))
}

async fn slices(scratch: &Scratch<'_>) -> Step<Vec<Value>> {
    let selector = format!("kubernetes.io/service-name={}", target(scratch).host);
    Ok(scratch
        .client
        .objects(
            "/apis/discovery.k8s.io/v1",
            "endpointslices",
            &scratch.namespace,
            &selector,
        )
        .await?)
}

/// Some network plugins take a port's number from any one of a Service's slices, even an empty one.
pub(super) async fn endpoints(scratch: &Scratch<'_>) -> Step {
    let name = target(scratch).host;
    let services = scratch.labeled("services", names::LABEL_CLUSTER).await?;
    let Some(service) = services
        .iter()
        .find(|service| service["metadata"]["name"] == *name)
    else {
        return Err(Finding::failed(
            format!("the Service {name} is missing"),
            "raise the quota of Services",
        ));
    };
    for slice in slices(scratch).await? {
        for port in items(&slice["ports"]) {
            let differs = |wanted: &&Value| {
                wanted["name"] == port["name"] && wanted["targetPort"] != port["port"]
            };
            if let Some(wanted) = items(&service["spec"]["ports"]).iter().find(differs) {
                let slice = text(&slice["metadata"]["name"]);
                return Err(Finding::failed(
                    format!(
                        "EndpointSlice {slice} has the port {} instead of {}",
                        port["port"], wanted["targetPort"]
                    ),
                    "upgrade the operator, or stop the controller or webhook that writes this slice",
                ));
            }
        }
    }
    Ok(Finding::passed(format!(
        "all slices of {name} have its ports"
    )))
}

pub(super) async fn sidecar(
    scratch: &Scratch<'_>,
    args: &Selftest,
    constraints: &Constraints,
    clients: &mut Vec<Client>,
) -> Step {
    relay_settings(scratch)?;
    let mut manifest = manifests::client(
        &scratch.cluster,
        &scratch.any_node().await?,
        "sidecar",
        args,
        constraints,
    );
    manifest["metadata"]["labels"][names::LABEL_RELAY_FOR] = json!(scratch.name);
    let mut client = Client::start(scratch, manifest, args).await?;
    if !client.has_sidecar {
        return Err(missing_sidecar(scratch).await);
    }
    client.agent.description = format!("the client with a sidecar on {}", client.host);
    let remedy = allow_egress(names::LABEL_CLUSTER);
    let opened = retry(ms(SELFTEST_SERVICE_MS), async || {
        connect(scratch, &mut client, &remedy).await
    })
    .await?;
    let count = Request::RelayedConnections(SIDECAR_PROBE_PORT);
    if client.agent.ask::<u64>(&count, CHECK_RELAY).await? < opened {
        return Err(Finding::failed(
            "the labeled pod bypasses its sidecar",
            "allow the pod's hostAliases",
        ));
    }
    client.is_relayed = true;
    clients.push(client);
    Ok(Finding::passed(
        "a labeled pod got its sidecar, and writes through it",
    ))
}

async fn missing_sidecar(scratch: &Scratch<'_>) -> Finding {
    for version in ["v1", "v1beta1"] {
        let api = scratch
            .client
            .discovery(&format!("/apis/admissionregistration.k8s.io/{version}"))
            .await;
        if items(&api.unwrap_or_default()["resources"])
            .iter()
            .any(|resource| resource["kind"] == "MutatingAdmissionPolicy")
        {
            let needs_sidecars =
                relay_settings(scratch).is_ok_and(|relay| relay.mode == Some(RelayMode::Sidecar));
            let finding = if needs_sidecars {
                Finding::failed
            } else {
                Finding::warning
            };
            return finding(
                format!(
                    "no policy gave the pod with the label {} a sidecar",
                    names::LABEL_RELAY_FOR
                ),
                "run `helm upgrade` with relaySidecar.enabled, or apply the release's relay-sidecar.yaml",
            );
        }
    }
    Finding::skipped(
        "this Kubernetes has no MutatingAdmissionPolicy, so only `kubectl standby sidecar` adds sidecars",
    )
}

pub(super) async fn network_policy(scratch: &Scratch<'_>, client: &mut Client) -> Step {
    if !scratch.cluster.spec.network_policy.enabled {
        return Ok(Finding::skipped("the cluster has no NetworkPolicy"));
    }
    let address = text(&scratch.any_node().await?["status"]["podIP"]).parse();
    let address = address.map_err(|_| Finding::skipped("a node has no address"))?;
    let request = Request::Reaches(SocketAddr::new(address, REPLICATION_PORT));
    Ok(if client.agent.ask(&request, "").await? {
        Finding::warning(
            "a client reached the replication port, so NetworkPolicies are not enforced, or another one admits it",
            "use a network plugin that enforces them; until then, only TLS restricts access",
        )
    } else {
        Finding::passed("enforced: a client cannot reach the replication port")
    })
}

/// Takes the relay from as many of the clients' hosts as the nodes can stand in for.
pub(super) async fn fallback(scratch: &Scratch<'_>, clients: &mut Vec<Client>) -> Step {
    let settings = relay_settings(scratch)?;
    clients.retain(|client| !client.has_sidecar);
    if settings.mode != Some(RelayMode::Sidecar) {
        if settings.fallback == Some(RelayFallback::Disabled) {
            return Ok(Finding::warning(
                "clients on a host without a relay cannot connect",
                "set relay.fallback: Direct",
            ));
        }
        let mut hosts = clients::hosts(clients.iter());
        hosts.truncate(if target(scratch).is_zeo { 1 } else { 3 });
        remove_relays(scratch, &hosts).await?;
        if settings.fallback != Some(RelayFallback::PreferSameNode) {
            let slices = slices(scratch).await?;
            let endpoints = || slices.iter().flat_map(|slice| items(&slice["endpoints"]));
            hosts.retain(|host| endpoints().any(|endpoint| endpoint["nodeName"] == **host));
        }
        clients.retain(|client| hosts.contains(&client.host));
    }
    if clients.is_empty() {
        return Err(Finding::failed(
            "no node stands in for the relay of a client's host, and each can serve only one host",
            "let relay.podTemplate select more hosts, and check the operator's log",
        ));
    }
    let remedy = &allow_egress(names::LABEL_CLUSTER);
    let attempts = clients.iter_mut().map(|client| {
        retry(ms(SELFTEST_SERVICE_MS), async move || {
            connect(scratch, client, remedy).await
        })
    });
    for attempt in join_all(attempts).await {
        attempt?;
    }
    Ok(Finding::passed(format!(
        "clients on {} write without a relay",
        clients::hosts(clients.iter()).join(", ")
    )))
}

async fn remove_relays(scratch: &Scratch<'_>, hosts: &[String]) -> Step<()> {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let excluded = hosts
        .iter()
        .map(|host| json!({"key": "metadata.name", "operator": "NotIn", "values": [host]}));
    let mut patch = json!({"spec": {"relay": scratch.cluster.spec.relay}});
    let terms = &mut patch["spec"]["relay"]["podTemplate"]["spec"]["affinity"]["nodeAffinity"]
        [REQUIRED]["nodeSelectorTerms"];
    if terms.is_null() {
        *terms = json!([{}]);
    }
    for term in terms.as_array_mut().into_iter().flatten() {
        term["matchFields"] = items(&term["matchFields"])
            .iter()
            .cloned()
            .chain(excluded.clone())
            .collect();
    }
    scratch.patch(patch).await?;
    retry(ms(SELFTEST_STEP_MS), async || {
        let relays = scratch.labeled("pods", names::LABEL_RELAY).await?;
        match hosts
            .iter()
            .find(|host| relays.iter().any(|pod| pod["spec"]["nodeName"] == ***host))
        {
            Some(host) => Err(Finding::failed(
                format!("the relay on {host} did not stop"),
                CHECK_RELAY,
            )),
            None => Ok(()),
        }
    })
    .await
}
