//! Dispatches each verb and prints its result.

use std::io::Write;

use jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use standby_api::{OrderOutcome, StandbyCluster};

use crate::cli::{
    ApplyFlags, Format, NodeSelection, Promote, PromoteSite, RequestVerb, Selection, Status, Verb,
};
use crate::client::{ApiClient, apply, report, watch};
use crate::cluster::owns_node;
use crate::document::{BackupsDocument, ListDocument, PlanDocument, StatusDocument, WhyDocument};
use crate::error::{Error, Result};
use crate::output::{Output, note};
use crate::render::Render;
use crate::request::{self, Approval, Change, DataLossApproval, Request};
use crate::transfer::maintenance;
use crate::{
    archives, connect, cutover, diagnosis, restore, rewind, selftest, sidecar, site_manifest,
    transfer,
};

/// Exit code for a request that the operator refused or that became void.
const REFUSED: u8 = 4;

/// Executes a verb and returns the exit code.
pub async fn execute<W: Write>(
    client: &ApiClient,
    verb: Verb,
    output: &mut Output<W>,
) -> Result<u8> {
    // Boxed, because the future holds several copies of a cluster.
    Box::pin(dispatch(client, verb, output)).await
}

async fn dispatch<W: Write>(client: &ApiClient, verb: Verb, output: &mut Output<W>) -> Result<u8> {
    match verb {
        Verb::Status(Status {
            selection,
            watch: true,
        }) => {
            let cluster = client.find(selection.cluster.as_deref()).await?;
            Box::pin(watch::watch(client, cluster, output)).await?;
        }
        Verb::Status(Status { selection, .. }) => {
            let operators = client.operators(Timestamp::now()).await;
            let document =
                |cluster: &StandbyCluster| StatusDocument::new(cluster, operators.clone());
            print(client, &selection, "Status", document, output).await?;
        }
        Verb::Plan(args) => print(client, &args, "Plan", PlanDocument::new, output).await?,
        Verb::Why(args) => print(client, &args, "Why", WhyDocument::new, output).await?,
        Verb::Usage(args) => output.document(&diagnosis::usage(client, &args).await?)?,
        Verb::Top(args) => {
            let document = diagnosis::top(client, &args).await?;
            output.document(&document)?;
            return Ok(u8::from(!document.missing.is_empty()));
        }
        Verb::Connect(args) => connect::run(client, &args, output).await?,
        Verb::Sidecar(args) => sidecar::print(client, &args, output).await?,
        Verb::Selftest(args) => return Box::pin(selftest::run(client, &args, output)).await,
        Verb::Report(args) => output.document(&Box::pin(report::report(client, &args)).await?)?,
        Verb::Backups(args) if args.unowned || args.delete.is_some() => {
            output.document(&Box::pin(archives::run(client, &args)).await?)?;
        }
        Verb::Backups(args) => {
            let cluster = client.find(args.cluster.as_deref()).await?;
            output.document(&BackupsDocument::new(&cluster)?)?;
        }
        Verb::Restore(args) => {
            let outcome = Box::pin(restore::restore(client, &args, output)).await?;
            return Ok(outcome.map_or(0, exit_code));
        }
        Verb::Rewind(args) => output.document(&Box::pin(rewind::run(client, &args)).await?)?,
        Verb::Cutover(args) => output.document(&cutover::run(client, &args).await?)?,
        Verb::Import(args) => output.document(&Box::pin(transfer::import(client, &args)).await?)?,
        Verb::Export(args) => output.document(&transfer::export(client, &args).await?)?,
        Verb::EndImport { cluster } => {
            output.document(&maintenance::end_import(client, &cluster).await?)?;
        }
        Verb::Check(args) => {
            let document = maintenance::check(client, &args).await?;
            output.document(&document)?;
            return Ok(u8::from(!document.result.ok));
        }
        Verb::Pack(args) => output.document(&maintenance::pack(client, &args).await?)?,
        Verb::SiteManifest(args) => site_manifest::print(client, &args, output).await?,
        // Handled earlier, because it needs no API server.
        Verb::Completion { .. } => {}
        Verb::Request(verb) => {
            let (cluster, request, flags) = parse_request(client, verb).await?;
            return submit(client, cluster.as_deref(), request, &flags, output).await;
        }
    }
    Ok(0)
}

async fn print<W: Write, D>(
    client: &ApiClient,
    selection: &Selection,
    kind: &str,
    document: impl Fn(&StandbyCluster) -> D,
    output: &mut Output<W>,
) -> Result<()>
where
    D: Serialize + Render,
    ListDocument<D>: Render,
{
    if selection.all_namespaces {
        let all = client.list(None).await?;
        let items = all.iter().map(document).collect();
        output.document(&ListDocument::new(kind, items))
    } else {
        let cluster = client.find(selection.cluster.as_deref()).await?;
        output.document(&document(&cluster))
    }
}

/// The cluster, request and flags of a modifying verb.
type Submission = (Option<String>, Request, ApplyFlags);

async fn parse_request(client: &ApiClient, verb: RequestVerb) -> Result<Submission> {
    Ok(match verb {
        RequestVerb::Switchover(args) => (
            args.cluster,
            Request::Switchover { to: args.to },
            args.flags,
        ),
        RequestVerb::Promote(args) => promote(client, args).await?,
        RequestVerb::Recover(args) => {
            let request = Request::Recover {
                approval: approval(client, args.confirm, args.reason).await?,
                loses_up_to: args.loses_up_to,
            };
            (Some(args.cluster), request, args.flags)
        }
        RequestVerb::Fence(args) => {
            let (cluster, nodes) = cluster_and_nodes(client, args.nodes).await?;
            let request = Request::Fence {
                nodes,
                stop_writes: args.stop_writes,
            };
            (Some(cluster), request, args.flags)
        }
        RequestVerb::Unfence(args) => {
            let (cluster, nodes) = resolve_nodes(client, &args).await?;
            (cluster, Request::Unfence { nodes }, args.flags)
        }
        RequestVerb::Restart(args) => {
            let (cluster, nodes) = resolve_nodes(client, &args).await?;
            let pods = Vec::new();
            (cluster, Request::Restart { nodes, pods }, args.flags)
        }
        RequestVerb::Pause(args) => (args.cluster, Request::Pause(true), args.flags),
        RequestVerb::Resume(args) => (args.cluster, Request::Pause(false), args.flags),
        RequestVerb::Hibernate(args) => (args.cluster, Request::Hibernate(true), args.flags),
        RequestVerb::Wake(args) => (args.cluster, Request::Hibernate(false), args.flags),
        RequestVerb::Scrub(args) => (args.cluster, Request::Scrub(Timestamp::now()), args.flags),
        RequestVerb::Backup(args) => {
            let verify = args.verify;
            let at = Timestamp::now();
            (args.cluster, Request::Backup { verify, at }, args.flags)
        }
        RequestVerb::Demote(args) => (Some(args.cluster), Request::Demote(args.to), args.flags),
        RequestVerb::PromoteSite(args) => promote_site(client, args).await?,
        RequestVerb::Rejoin(args) => (
            Some(args.cluster),
            Request::Rejoin(args.confirm),
            args.flags,
        ),
    })
}

/// Resolves a node selection into a cluster and its nodes (`None` for all).
async fn resolve_nodes(
    client: &ApiClient,
    selection: &NodeSelection,
) -> Result<(Option<String>, Option<Vec<String>>)> {
    if !selection.all {
        let (cluster, nodes) = cluster_and_nodes(client, selection.nodes.clone()).await?;
        return Ok((Some(cluster), Some(nodes)));
    }
    if selection.nodes.len() > 1 {
        return Err(Error::Usage("--all takes a cluster, and no nodes".into()));
    }
    let cluster = selection.nodes.first().or(selection.cluster.as_ref());
    Ok((cluster.cloned(), None))
}

/// Splits the arguments `[CLUSTER] NODE...`. A cluster that is named like a node, such as `shard-1`,
/// shows by the nodes' names, which begin with it.
async fn cluster_and_nodes(
    client: &ApiClient,
    words: Vec<String>,
) -> Result<(String, Vec<String>)> {
    let (first, rest) = words.split_first().expect("clap requires one");
    let is_prefix = rest
        .first()
        .is_some_and(|node| node.starts_with(&format!("{first}-")));
    if !is_prefix && !first.contains('/') && request::cluster_of(&words[..1]).is_ok() {
        return Ok((cluster_of(client, &words).await?, words));
    }
    if rest.is_empty() {
        let problem = format!("no node is named: add pod names after {first:?}, such as db-1");
        return Err(Error::Usage(problem));
    }
    Ok((first.clone(), rest.to_vec()))
}

/// The cluster that `nodes` belong to. The name alone does not tell: `db-eu-1` may be a node of the
/// cluster `db-eu`, or of the group `eu` in the cluster `db`.
async fn cluster_of(client: &ApiClient, nodes: &[String]) -> Result<String> {
    let by_name = request::cluster_of(nodes);
    if let Ok(name) = &by_name
        && (!name.contains('-') || client.get(&client.namespace, name).await?.is_some())
    {
        return by_name;
    }
    let clusters = client.list(Some(&client.namespace)).await?;
    let owns_all = |cluster: &&StandbyCluster| nodes.iter().all(|node| owns_node(cluster, node));
    let owner = clusters.iter().find(owns_all);
    owner.map_or(by_name, |cluster| Ok(cluster.name_any()))
}

/// An approval in the name of the user that the API server has authenticated.
async fn approval(client: &ApiClient, confirm: String, reason: String) -> Result<Approval> {
    Ok(Approval {
        confirm,
        by: client.user_name().await?,
        reason,
    })
}

async fn promote_site(client: &ApiClient, args: PromoteSite) -> Result<Submission> {
    let request = match (args.token, args.confirm, args.reason) {
        (Some(token), ..) => Request::PromoteSite(token),
        (None, Some(confirm), Some(reason)) if args.accept_data_loss => {
            Request::ForcePromoteSite(approval(client, confirm, reason).await?)
        }
        _ => return Err(Error::Usage("pass --token or --accept-data-loss".into())),
    };
    Ok((Some(args.cluster), request, args.flags))
}

async fn promote(client: &ApiClient, args: Promote) -> Result<Submission> {
    let loss = match (args.loses_up_to, args.confirm, args.reason) {
        (Some(loses_up_to), Some(confirm), Some(reason)) if args.accept_data_loss => {
            Some(DataLossApproval {
                approval: approval(client, confirm, reason).await?,
                loses_up_to,
            })
        }
        _ => None,
    };
    let request = Request::Promote {
        node: args.node,
        loss,
    };
    Ok((Some(args.cluster), request, args.flags))
}

/// Submits a request, prints it, and with `--wait` waits for its outcome.
async fn submit<W: Write>(
    client: &ApiClient,
    cluster: Option<&str>,
    request: Request,
    flags: &ApplyFlags,
    output: &mut Output<W>,
) -> Result<u8> {
    let text = output.format() == Format::Text;
    let is_risky = matches!(
        request,
        Request::Promote { loss: Some(_), .. }
            | Request::Recover { .. }
            | Request::ForcePromoteSite(_)
            | Request::Rejoin(_)
    );
    let before_write = |change: &Change| {
        if text && is_risky {
            for warning in &change.notes {
                note(&format!("warning: {warning}"));
            }
        }
    };
    let mut applied = apply::write(client, cluster, request, flags.dry_run, before_write).await?;
    if !flags.wait {
        output.document(&applied.document)?;
        return Ok(0);
    }
    if text {
        // Print the request first, so that the user sees it while waiting.
        output.document(&applied.document)?;
    }
    let outcome = apply::wait(client, &applied, flags.timeout).await?;
    let code = exit_code(outcome.outcome);
    if text {
        output.write(&crate::render::outcome(&outcome))?;
    } else {
        applied.document.outcome = Some(outcome);
        output.document(&applied.document)?;
    }
    Ok(code)
}

fn exit_code(outcome: OrderOutcome) -> u8 {
    match outcome {
        OrderOutcome::Done | OrderOutcome::Accepted => 0,
        OrderOutcome::Refused | OrderOutcome::Void => REFUSED,
    }
}
