//! Stores the ledger of the declared users' credentials, and keeps their Secrets in line with it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ObjectMeta;
use serde_json::json;
use standby_api::names;
use standby_core::credentials::Credential;
use standby_operator_core::resources::credentials::{StoredLedger, author};
use standby_operator_core::resources::pki::{Authority, Issued, Subject};
use standby_operator_core::resources::{meta, secret};
use standby_operator_core::spec::ledger::Ledger;
use standby_operator_core::spec::users::UserSecret;
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::Impact;
use tracing::info;

use super::objects::{apply_over, delete_own, merge, read_metadata};
use super::pki::{ApplyOutcome, ensure_secret, exists};
use super::{StepError, adopt, authority, inherit};
use crate::context::Context;
use crate::k8s::call::BACKGROUND;

/// What the reconciler knows about the users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersWork {
    /// The ledger to store, or `None` if the stored one has yet to be read.
    pub ledger: Option<Ledger>,
    /// The ID of the list of users, if it is in effect, so that they get their first Secrets.
    pub applied: Option<u64>,
}

/// The outcome of [`ensure`].
#[derive(Debug)]
pub struct UsersDone {
    /// The ledger, with all that the stored one knew.
    pub ledger: Ledger,
    /// The credential in each Secret that is in order, by the Secret's name.
    pub secrets: BTreeMap<String, Credential>,
}

/// Stores the ledger, deletes the Secrets of removed users, and renews the others. A missing one is issued
/// only with `may_create`.
pub(super) async fn ensure(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    work: &UsersWork,
    may_create: bool,
    outcome: &mut ApplyOutcome,
) {
    let is_unused = work.ledger.as_ref().is_some_and(|ledger| !ledger.is_used);
    if cluster.declarations.is_none() || is_unused {
        return;
    }
    let Some((holder, found)) = outcome.check(read(context, cluster, authority).await) else {
        return;
    };
    let mut stored = found.clone();
    if let Some(ledger) = &work.ledger {
        stored.ledger = ledger.clone();
        if has_ledger(&holder) {
            stored.ledger.merge(&found.ledger.credentials);
        }
    }
    let valid = &stored.ledger.credentials.valid;
    let wanted = cluster.user_secrets().iter();
    let wanted =
        Vec::from_iter(wanted.filter_map(|secret| Some((secret, *valid.get(&secret.user)?))));
    // The recorded Secrets that the spec does not name. One whose user stays is in use until its successor exists.
    let mut unnamed = Vec::new();
    for (name, user) in &found.secrets {
        if wanted.iter().any(|(secret, _)| secret.name == *name) {
            continue;
        }
        let successor = wanted.iter().find(|(secret, _)| secret.user == *user);
        let is_replaced = match successor {
            Some((secret, _)) => outcome.check(is_issued(context, cluster, &secret.name).await),
            None => Some(false),
        };
        if let Some(credential) = valid.get(user).filter(|_| is_replaced != Some(true)) {
            unnamed.push((name, Subject::User(user, *credential)));
        } else if (outcome.check(delete_own::<Secret>(context, cluster, name).await)).is_some() {
            stored.secrets.remove(name);
        }
    }
    for (name, subject) in unnamed {
        let renewed = renew_in_place(context, cluster, authority, name, &subject).await;
        if let Some(renewed) = renewed.transpose() {
            outcome.record(Impact::Clients, renewed);
        }
    }
    // A Secret is recorded before it is created, so that a later leader finds it.
    if may_create && work.applied.is_some() {
        let all = (wanted.iter()).map(|(secret, _)| (secret.name.clone(), secret.user.clone()));
        stored.secrets.extend(all);
    }
    let is_current = !stored.ledger.is_used || (has_ledger(&holder) && stored == found);
    let is_stored =
        is_current || (outcome.check(write(context, cluster, &holder, &stored).await)).is_some();
    let recorded = if is_stored { &stored } else { &found };

    let mut secrets = BTreeMap::new();
    for (wanted, credential) in wanted {
        let name = &wanted.name;
        let is_due = may_create && recorded.secrets.get(name) == Some(&wanted.user);
        if is_due || outcome.check(exists(context, cluster, name).await) == Some(true) {
            let issued = leaf(context, cluster, authority, wanted, credential).await;
            let held = outcome.record(Impact::Clients, issued);
            secrets.extend(held.map(|_| (name.clone(), credential)));
        }
    }
    let ledger = stored.ledger;
    outcome.users = Some(UsersDone { ledger, secrets });
}

async fn is_issued(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<bool, StepError> {
    let found = read_metadata::<Secret>(context, cluster, name, BACKGROUND).await?;
    Ok(found.is_some_and(|found| meta::is_own(cluster, &found)))
}

fn has_ledger(holder: &ObjectMeta) -> bool {
    let annotations = holder.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(names::ANNOTATION_CREDENTIALS))
}

/// The Secret that holds the ledger, and the ledger.
async fn read(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
) -> Result<(ObjectMeta, StoredLedger), StepError> {
    let own = async |name: String| {
        let found = read_metadata::<Secret>(context, cluster, &name, BACKGROUND).await?;
        Ok::<_, StepError>(found.filter(|found| meta::is_own(cluster, found)))
    };
    let ca = own(secret::authority_name(&cluster.name)).await?;
    let author = author(cluster, ca.as_ref().map(|_| authority));
    if let Some(ca) = &ca
        && let Some(stored) = StoredLedger::read(ca, &author)
    {
        return Ok((ca.clone(), stored));
    }
    let name = secret::operator_name(&cluster.name);
    let operator = own(name.clone()).await?;
    let first = StoredLedger::first(cluster, operator.as_ref(), &author);
    let holder =
        (ca.or(operator)).ok_or_else(|| StepError::Foreign(vec![format!("Secret {name}")]))?;
    let stored = StoredLedger::read(&holder, &author).unwrap_or(first);
    Ok((holder, stored))
}

async fn write(
    context: &Context,
    cluster: &ValidatedCluster,
    holder: &ObjectMeta,
    stored: &StoredLedger,
) -> Result<(), StepError> {
    let annotations = json!({names::ANNOTATION_CREDENTIALS: json!(stored).to_string()});
    let metadata = json!({"uid": holder.uid, "annotations": annotations});
    let name = holder.name.as_deref().unwrap_or_default();
    Ok(adopt::patch::<Secret>(context, cluster, "annotate", name, metadata).await?)
}

/// Ensures one user's Secret. New labels or annotations alone need no new certificate.
async fn leaf(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    wanted: &UserSecret,
    credential: Credential,
) -> Result<(Secret, bool), StepError> {
    let subject = Subject::User(&wanted.user, credential);
    let renewal = |stored: &Secret, now| authority.renewal(stored, &subject, now);
    let issue = |now| {
        Ok(secret::user(
            cluster,
            wanted,
            &authority.issue(&subject, now)?,
        ))
    };
    let (stored, is_new) = ensure_secret(context, cluster, &wanted.name, renewal, issue).await?;
    if !secret::has_user_metadata(&stored, wanted)
        && let Some(issued) = Issued::from_secret(&stored)
    {
        let write =
            |secret| apply_over(context, cluster, secret, Some(&stored.metadata), BACKGROUND);
        inherit::write(cluster, &secret::user(cluster, wanted, &issued), write).await?;
    }
    Ok((stored, is_new))
}

/// Renews an existing Secret whose labels and annotations the spec no longer tells, and keeps those. Returns it
/// with whether it had to be issued.
async fn renew_in_place(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    name: &str,
    subject: &Subject<'_>,
) -> Result<Option<(Secret, bool)>, StepError> {
    let found = authority::get(context, &cluster.namespace, name).await?;
    let Some(stored) = found.filter(|found| meta::is_own(cluster, &found.metadata)) else {
        return Ok(None);
    };
    let now = Timestamp::now();
    let Some(why) = authority.renewal(&stored, subject, now) else {
        return Ok(Some((stored, false)));
    };
    info!(secret = name, %why, "issuing a certificate");
    let new = secret::leaf(cluster, name.to_owned(), &authority.issue(subject, now)?);
    let metadata = json!({"uid": stored.metadata.uid, "annotations": new.metadata.annotations});
    let patch = json!({"metadata": metadata, "data": new.data});
    merge::<Secret>(context, cluster, "renew", name, patch).await?;
    Ok(Some((stored, true)))
}

#[cfg(test)]
mod tests;
