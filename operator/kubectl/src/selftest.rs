//! `selftest`: checks Standby's promises on the user's own Kubernetes.
//!
//! A run creates a scratch cluster, and idle client pods that the cluster owns. All work inside pods is
//! done by an agent in the node image, which the plugin starts with `kubectl exec`. An agent exits when
//! its input ends, so no load or fault outlasts the plugin. The scratch nodes' pods share their process
//! namespace, which lets an agent signal a node without any privilege.

mod agent;
mod clients;
mod faults;
mod manifests;
mod report;
mod routes;
mod scratch;
mod webhooks;

use std::io::{IsTerminal as _, Write};

use kube::ResourceExt as _;
use standby_api::StandbyCluster;

use self::report::{Check, Finding, Report};
use self::scratch::Scratch;
use crate::cli::Selftest;
use crate::client::ApiClient;
use crate::error::Result;
use crate::output::Output;
use crate::resources::Constraints;
use crate::terminal::{confirm, interrupted};

/// Runs the self-test, and returns the exit code.
pub(crate) async fn run<W: Write>(
    client: &ApiClient,
    args: &Selftest,
    output: &mut Output<W>,
) -> Result<u8> {
    let model = match args.cluster.as_ref().or(args.like.as_ref()) {
        Some(name) => Some(client.find(Some(name)).await?),
        None => None,
    };
    let namespace = model.as_ref().and_then(StandbyCluster::namespace);
    let namespace = namespace.unwrap_or_else(|| client.namespace.clone());
    let constraints = Constraints::read(client, &namespace).await;
    let manifest = manifests::cluster(args, model.as_ref(), &namespace, &constraints)?;
    let mut report = Report::new(&manifest, output);
    let leftovers = remove_leftovers(client, &namespace, args.clean_up).await?;
    report.record(Check::Leftovers, Ok(leftovers))?;
    if args.clean_up {
        return report.finish();
    }
    if let Some(model) = &model {
        let left_out = manifests::left_out(model, &manifest).join(", ");
        let finding = if left_out.is_empty() {
            Finding::passed("the scratch cluster has the settings that affect a failover")
        } else {
            Finding::warning(
                format!("these settings are not copied: {left_out}"),
                "try a switchover of the cluster itself too",
            )
        };
        report.record(Check::Settings, Ok(finding))?;
    }

    // From here on, a signal must not end the process before the cluster is removed.
    let mut interruption = std::pin::pin!(interrupted());
    if futures::poll!(&mut interruption).is_ready() {
        return Ok(1);
    }
    let scratch = Scratch::create(client, &manifest).await?;
    let outcome = tokio::select! {
        biased;
        () = interruption => Ok("the run was interrupted"),
        checked = Box::pin(check_all(&scratch, args, &constraints, &mut report)) => {
            checked.map(|()| "an earlier check failed")
        }
    };
    let removed = scratch.remove().await;
    report.skip_remaining(outcome?)?;
    report.record(Check::Cleanup, removed)?;
    report.finish()
}

/// Runs the checks in order, until one fails that the others depend on.
async fn check_all<W: Write>(
    scratch: &Scratch<'_>,
    args: &Selftest,
    constraints: &Constraints,
    report: &mut Report<'_, W>,
) -> Result<()> {
    let mut clients = Vec::new();
    report.record(Check::Webhooks, webhooks::check(scratch).await)?;
    let has_started = report.record(Check::Operator, scratch.wait_for_operator().await)?
        && report.record(
            Check::Cluster,
            scratch.wait_until_started(args.timeout).await,
        )?
        && report.record(
            Check::Clients,
            clients::start(scratch, args, constraints, &mut clients).await,
        )?;
    if !has_started {
        return Ok(());
    }
    report.record(
        Check::Relay,
        routes::host_relays(scratch, &mut clients).await,
    )?;
    report.record(Check::Endpoints, routes::endpoints(scratch).await)?;
    report.record(
        Check::Sidecar,
        routes::sidecar(scratch, args, constraints, &mut clients).await,
    )?;
    report.record(
        Check::NetworkPolicy,
        routes::network_policy(scratch, &mut clients[0]).await,
    )?;
    report.record(Check::Disk, faults::disks(scratch).await)?;

    let mut writers = clients::writers(&mut clients);
    if report.record(
        Check::Latency,
        faults::start_load(scratch, &mut writers).await,
    )? {
        for (check, fault) in faults::ALL {
            if !report.record(check, faults::inject(scratch, fault, &mut writers).await)? {
                break;
            }
        }
        report.record(Check::Data, faults::read_back(&mut writers).await)?;
    }
    report
        .record(
            Check::Fallback,
            routes::fallback(scratch, &mut clients).await,
        )
        .map(drop)
}

/// Another user's run may still be using a scratch cluster, so none is deleted without approval.
async fn remove_leftovers(
    client: &ApiClient,
    namespace: &str,
    is_approved: bool,
) -> Result<Finding> {
    let mut found = client.list(Some(namespace)).await?;
    found.retain(manifests::is_scratch);
    if found.is_empty() {
        return Ok(Finding::passed(format!(
            "no other run has a cluster in {namespace}"
        )));
    }
    let names = found
        .iter()
        .map(StandbyCluster::name_any)
        .collect::<Vec<_>>()
        .join(", ");
    let message = format!("another run has left {names}, or is still using it");
    if !(is_approved
        || std::io::stdin().is_terminal() && confirm(&format!("{message}. Delete it?")).await)
    {
        return Ok(Finding::warning(
            message,
            format!("run `kubectl standby selftest -n {namespace} --clean-up`"),
        ));
    }
    for cluster in found {
        if let Err(failure) = Scratch::existing(client, cluster).remove().await {
            return Ok(failure);
        }
    }
    Ok(Finding::passed(format!("deleted {names}")))
}
