//! Writes the `NetworkPolicy`s of the pods that serve clients, and finds those that leave the data open.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt as _;
use serde_json::json;
use standby_operator_core::resources::{meta, protection};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::{info, warn};

use super::StepError;
use super::objects::{apply_own, merge, read, remove_managed};
use crate::context::Context;
use crate::key::Key;

/// What may be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The policies of the spec.
    Apply,
    /// While paused: what takes access away, including a missing policy that the data depends on.
    Narrow,
    /// Without a valid spec: only fewer sources of clients.
    NarrowExisting,
    /// Nothing, because the spec cannot be read. Then it is also unknown which policies are needed.
    Leave,
}

/// The state of the policies after [`ensure`].
#[derive(Debug)]
pub struct Checked {
    /// Those that admit all clients, as far as any need no credentials. `None` if one could not be read.
    pub open: Option<BTreeSet<String>>,
    /// How the write of the cluster's own policy ended. Groups and the relay report theirs themselves.
    pub result: Result<(), StepError>,
}

/// Writes the policies. A refused change leaves the stored policy in effect.
pub async fn ensure(context: &Context, cluster: &ValidatedCluster, mode: Mode) -> Checked {
    let mut checked = Checked {
        open: Some(BTreeSet::new()),
        result: Ok(()),
    };
    if mode == Mode::Leave {
        checked.open = None;
        return checked;
    }
    if cluster.network_policy.is_none() && mode == Mode::Apply {
        checked.result = remove_managed::<NetworkPolicy>(context, cluster).await;
    }
    let is_needed = cluster.any_pod_relies_on_policy();
    for wanted in protection::policies(cluster, has_relays(context, cluster)) {
        let name = wanted.name_any();
        let written = match mode {
            Mode::Apply => apply_own(context, cluster, &wanted).await,
            _ => narrow(context, cluster, &wanted, is_needed && mode == Mode::Narrow).await,
        };
        if is_needed && (written.is_err() || mode != Mode::Apply) {
            match (restricts(context, cluster, &name).await, &mut checked.open) {
                (Ok(false), Some(open)) => _ = open.insert(name.clone()),
                (Ok(_), _) => {}
                (Err(error), _) => {
                    checked.open = None;
                    checked.result = checked.result.and(Err(error));
                }
            }
        }
        let is_open = (checked.open.as_ref()).is_some_and(|open| open.contains(&name));
        match written {
            Err(error) if name != cluster.name && !is_open => {
                warn!(%error, "cannot write a NetworkPolicy");
            }
            written => checked.result = checked.result.and(written),
        }
    }
    checked
}

/// Fails if the pod `node` of `spec` would serve everyone. The policies are read live, because the pod would
/// serve before a cache shows that one is gone.
pub(super) async fn check_pod(
    context: &Context,
    spec: &ValidatedCluster,
    node: &str,
) -> Result<(), StepError> {
    if !spec.relies_on_policy() {
        return Ok(());
    }
    for policy in protection::guards(spec, has_relays(context, spec)) {
        if !restricts(context, spec, &policy).await? {
            let node = node.to_owned();
            return Err(StepError::Unprotected { node, policy });
        }
    }
    Ok(())
}

fn has_relays(context: &Context, cluster: &ValidatedCluster) -> bool {
    let relays = &context.caches.relays;
    relays.daemon_set(&Key::of(cluster)).is_some()
}

async fn restricts(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<bool, StepError> {
    let stored = read::<NetworkPolicy>(context, &cluster.namespace, name).await?;
    Ok(protection::restricts_clients(cluster, stored.as_ref()))
}

async fn narrow(
    context: &Context,
    cluster: &ValidatedCluster,
    wanted: &NetworkPolicy,
    may_create: bool,
) -> Result<(), StepError> {
    let name = wanted.name_any();
    let stored = match read::<NetworkPolicy>(context, &cluster.namespace, &name).await? {
        None if may_create => return apply_own(context, cluster, wanted).await,
        stored => stored.filter(|stored| meta::is_own(cluster, &stored.metadata)),
    };
    if let Some(stored) = stored
        && let Some(rules) = protection::narrowed(&stored, wanted)
    {
        info!(name, "admitting fewer clients");
        let patch = json!({"metadata": {"uid": stored.uid()}, "spec": {"ingress": rules}});
        merge::<NetworkPolicy>(context, cluster, "narrow", &name, patch).await?;
    }
    Ok(())
}
