//! Creates missing certificates and renews them after two thirds of their lifetime. The core
//! defines their contents; this module reads and writes the Secrets.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::Api;
use standby_api::names;
use standby_api::site::site_secret_name;
use standby_operator_core::resources::pki::{
    Authority, PkiError, Renewal, Subject, extra_names, write_times,
};
use standby_operator_core::resources::{backup, ca_rotation, meta, secret};
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::Impact;
use tracing::info;

pub use super::authority::Revocation;
use super::authority::{self, Ca, create, get, is_left_over};
use super::objects::apply_over;
use super::users::{self, UsersDone, UsersWork};
use super::{StepError, adopt, inherit, pods};
use crate::context::Context;
use crate::k8s::call::{BACKGROUND, TAKEOVER, call_hedged};
use crate::k8s::find::Find as _;
use crate::key::Key;
use crate::mutant::Mutant;
use crate::nodes::tls::OperatorTls;

/// The outcome of applying several objects. A rejection may persist, so it does not block the other
/// objects.
#[derive(Debug, Default)]
pub struct ApplyOutcome {
    /// The operator's TLS identity, if it was issued or read.
    pub tls: Option<Arc<OperatorTls>>,
    /// The first of the errors with the highest impact. Taken names are listed together.
    pub failed: Option<StepError>,
    /// What `failed` means for clients.
    pub impact: Impact,
    /// How far a revocation of certificates has come.
    pub revocation: Revocation,
    /// The state of the declared users, if it was read.
    pub users: Option<UsersDone>,
    /// The policies that leave the data open, if they were checked.
    pub open_policies: Option<BTreeSet<String>>,
    /// A certificate was issued.
    issued_any: bool,
    /// When the API server last wrote one of the certificates.
    written_at: Option<Timestamp>,
    /// One of the requested pods has no certificate.
    pod_without_certificate: bool,
}

impl ApplyOutcome {
    /// Records a certificate and whether it had to be issued, or the error. Returns its Secret.
    pub(super) fn record(
        &mut self,
        impact: Impact,
        result: Result<(Secret, bool), StepError>,
    ) -> Option<Secret> {
        let (secret, is_issued) = self.check_needed(impact, result)?;
        self.issued_any |= is_issued;
        self.written_at = write_times(&secret).chain(self.written_at).max();
        Some(secret)
    }

    /// Returns the value of one result, keeping its error if it is the first.
    pub fn check<T>(&mut self, result: Result<T, impl Into<StepError>>) -> Option<T> {
        self.check_needed(Impact::Indirect, result)
    }

    /// Like [`Self::check`], for an object that clients need.
    pub fn check_needed<T>(
        &mut self,
        impact: Impact,
        result: Result<T, impl Into<StepError>>,
    ) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                match (&mut self.failed, error.into()) {
                    (Some(StepError::Foreign(taken)), StepError::Foreign(more)) => {
                        taken.extend(more);
                    }
                    // The known error is at least as serious, so it stays.
                    (Some(_), _) if impact <= self.impact => {}
                    (failed, error) => *failed = Some(error),
                }
                self.impact = self.impact.max(impact);
                None
            }
        }
    }
}

/// An outcome that holds only an error.
impl From<StepError> for ApplyOutcome {
    fn from(error: StepError) -> Self {
        Self {
            failed: Some(error),
            ..Self::default()
        }
    }
}

/// Reads the operator's TLS identity for the cluster with this `uid`, if it exists. A new leader
/// needs it first.
pub async fn identity(
    context: &Context,
    key: &Key,
    uid: &str,
) -> Result<Option<OperatorTls>, StepError> {
    let name = secret::operator_name(&key.name);
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &key.namespace);
    let what = format!("read Secret {name}");
    let found = call_hedged(TAKEOVER, what, || secrets.find(&name)).await?;
    let ours = found.filter(|found| !is_left_over(found, &key.name, uid));
    Ok(ours.as_ref().and_then(OperatorTls::from_secret))
}

/// Ensures certificates for pods that are about to be created. Fails only if one of these pods
/// would have none and so could not start.
pub async fn ensure(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
) -> Result<(), StepError> {
    let (authority, _) = authority::load(context, cluster, Ca::Cluster).await?;
    // The next apply of all objects reports a broken feed CA, which must not keep a pod from starting.
    let feed = feed_authority(context, cluster).await.ok().flatten();
    let outcome = leaves(context, cluster, &authority, feed.as_ref(), pods).await;
    match outcome.failed {
        Some(error) if outcome.pod_without_certificate => Err(error),
        _ => Ok(()),
    }
}

/// Ensures all of the cluster's certificates, and advances a CA rotation once all of them reflect
/// its previous step. Fails if no CA is available.
pub async fn ensure_all(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
    users: &UsersWork,
) -> Result<ApplyOutcome, StepError> {
    let (authority, stored) = authority::load(context, cluster, Ca::Cluster).await?;
    let feed_revoked = authority::revoke_feed(context, cluster).await;
    let feed = feed_authority(context, cluster).await;
    let usable_feed = feed.as_ref().ok().and_then(Option::as_ref);
    let mut outcome = leaves(context, cluster, &authority, usable_feed, pods).await;
    outcome.check(feed_revoked);
    Box::pin(users::ensure(
        context,
        cluster,
        &authority,
        users,
        true,
        &mut outcome,
    ))
    .await;
    rotate(context, cluster, stored.as_ref(), &mut outcome).await;
    if let Some(stored) = &stored {
        outcome.check(adopt::secrets(context, cluster, stored, pods).await);
    }
    if let Some(feed) = outcome.check(feed).flatten() {
        for site in cluster.sites.listed() {
            outcome.check(site_leaf(context, cluster, &feed, &site.name).await);
        }
    }
    Ok(outcome)
}

/// Takes the next step of a rotation or revocation of the CA `stored`, which is `None` if it is new.
async fn rotate(
    context: &Context,
    cluster: &ValidatedCluster,
    stored: Option<&Secret>,
    outcome: &mut ApplyOutcome,
) {
    let Some(stored) = stored else {
        let request = cluster.certificates.revocation.clone();
        outcome.revocation = request.map_or_default(Revocation::Finished);
        return;
    };
    let mut all_current = !outcome.issued_any && outcome.failed.is_none();
    if let Some(written_at) = outcome.written_at
        && ca_rotation::last_revocation(stored).is_some()
        && outcome.failed.is_none()
    {
        // The next step of a revocation comes sooner than a kubelet updates the files by itself.
        all_current &= pods::refresh_secret_files(context, cluster, written_at).await;
    }
    let rotated = authority::rotate(context, cluster, stored, all_current).await;
    outcome.revocation = outcome.check(rotated).unwrap_or_default();
}

/// Renews and withdraws the certificates of a paused cluster. Missing ones are not created, because the
/// administrator may be about to restore the Secrets.
pub async fn renew(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
    users: &UsersWork,
) -> Result<ApplyOutcome, StepError> {
    let exists = async |name: String| exists(context, cluster, &name).await;
    if !exists(secret::authority_name(&cluster.name)).await?
        || !exists(secret::operator_name(&cluster.name)).await?
    {
        return Ok(ApplyOutcome::default());
    }
    let (authority, stored) = authority::load(context, cluster, Ca::Cluster).await?;
    if !exists(secret::client_name(&cluster.name)).await? {
        let mut outcome = ApplyOutcome::default();
        Box::pin(users::ensure(
            context,
            cluster,
            &authority,
            users,
            false,
            &mut outcome,
        ))
        .await;
        return Ok(outcome);
    }
    let mut with_secret = Vec::new();
    for pod in pods {
        if exists(secret::node_name(pod)).await? {
            with_secret.push(pod.clone());
        }
    }
    let feed_revoked = authority::revoke_feed(context, cluster).await;
    let feed_name = secret::feed_authority_name(&cluster.name);
    let feed = if cluster.needs_feed_ca() && exists(feed_name).await? {
        feed_authority(context, cluster).await?
    } else {
        None
    };
    let mut outcome = leaves(context, cluster, &authority, feed.as_ref(), &with_secret).await;
    outcome.check(feed_revoked);
    Box::pin(users::ensure(
        context,
        cluster,
        &authority,
        users,
        false,
        &mut outcome,
    ))
    .await;
    if cluster.certificates.revocation.is_some() {
        rotate(context, cluster, stored.as_ref(), &mut outcome).await;
    }
    for site in cluster.sites.listed() {
        if let Some(feed) = &feed
            && exists(site_secret_name(&cluster.name, &site.name)).await?
        {
            outcome.check(site_leaf(context, cluster, feed, &site.name).await);
        }
    }
    Ok(outcome)
}

/// Ensures the certificates of clients, nodes, the archiver, the mirror and the operator.
async fn leaves(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    feed: Option<&Authority>,
    pods: &[String],
) -> ApplyOutcome {
    let mut outcome = ApplyOutcome::default();
    let name = secret::client_name(&cluster.name);
    let client = leaf(context, cluster, authority, &name, &Subject::Client).await;
    outcome.record(Impact::Clients, client);
    let skips_nodes = Mutant::FirstCertificateStandsForAll.is_on()
        && cluster.certificates.revocation.is_some()
        && !outcome.issued_any;
    for pod in pods.iter().filter(|_| !skips_nodes) {
        let own = node_leaf(context, cluster, authority, feed, pod).await;
        outcome.pod_without_certificate |= outcome.record(Impact::Indirect, own).is_none();
    }
    if cluster.backups.archive.is_some() {
        let name = secret::archiver_name(&cluster.name);
        let own = leaf(context, cluster, authority, &name, &Subject::Archiver).await;
        outcome.record(Impact::Indirect, own);
        if let Some(feed) = feed {
            outcome.check(site_leaf(context, cluster, feed, backup::SITE).await);
        }
    }
    if cluster.backups.followed().is_some() {
        let name = secret::mirror_name(&cluster.name);
        let own = leaf(context, cluster, authority, &name, &Subject::Mirror).await;
        outcome.record(Impact::Indirect, own);
    }
    let name = secret::operator_name(&cluster.name);
    let operator = leaf(context, cluster, authority, &name, &Subject::Operator).await;
    if let Some(own) = outcome.record(Impact::Indirect, operator) {
        outcome.tls = OperatorTls::from_secret(&own).map(Arc::new);
    }
    outcome
}

/// Returns the CA that other sites and the feed port trust, if the spec has a feed or backups.
async fn feed_authority(
    context: &Context,
    cluster: &ValidatedCluster,
) -> Result<Option<Authority>, StepError> {
    if !cluster.needs_feed_ca() {
        return Ok(None);
    }
    let (authority, _) = authority::load(context, cluster, Ca::Feed).await?;
    Ok(Some(authority))
}

/// Ensures a node's Secret, which also holds the feed port's certificate if there is a feed CA.
async fn node_leaf(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    feed: Option<&Authority>,
    pod: &str,
) -> Result<(Secret, bool), StepError> {
    let subject = Subject::of_node(&cluster.name, &cluster.namespace, pod);
    let names = extra_names(cluster, pod);
    let renewal = |stored: &Secret, now| {
        let own = authority.renewal_with(stored, &subject, &names, now);
        let own = own.or_else(|| authority.site_secrets_renewal(stored));
        own.or_else(|| feed?.renewal(stored, &Subject::Feed, now))
    };
    let issue = |now| {
        let mut node = secret::node(cluster, pod, &authority.issue_with(&subject, &names, now)?);
        secret::add_site_secrets(&mut node, authority);
        if let Some(feed) = feed {
            secret::add_feed(&mut node, &feed.issue(&Subject::Feed, now)?);
        }
        Ok(node)
    };
    ensure_secret(context, cluster, &secret::node_name(pod), renewal, issue).await
}

/// Whether there is a Secret `name` that is not an earlier cluster's.
pub(super) async fn exists(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<bool, StepError> {
    let found = get(context, &cluster.namespace, name).await?;
    Ok(found.is_some_and(|found| !is_left_over(&found, &cluster.name, &cluster.uid)))
}

async fn site_leaf(
    context: &Context,
    cluster: &ValidatedCluster,
    feed: &Authority,
    site: &str,
) -> Result<(Secret, bool), StepError> {
    let name = site_secret_name(&cluster.name, site);
    leaf(context, cluster, feed, &name, &Subject::Site(site)).await
}

async fn leaf(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    name: &str,
    subject: &Subject<'_>,
) -> Result<(Secret, bool), StepError> {
    let renewal = |stored: &Secret, now| authority.renewal(stored, subject, now);
    let issue = |now| {
        let issued = authority.issue(subject, now)?;
        Ok(secret::leaf(cluster, name.to_owned(), &issued))
    };
    ensure_secret(context, cluster, name, renewal, issue).await
}

/// Returns the Secret `name`, and whether it had to be issued.
pub(super) async fn ensure_secret(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    renewal: impl Fn(&Secret, Timestamp) -> Option<Renewal>,
    issue: impl Fn(Timestamp) -> Result<Secret, PkiError>,
) -> Result<(Secret, bool), StepError> {
    let now = Timestamp::now();
    let found = get(context, &cluster.namespace, name).await?;
    let belongs_to_earlier = found
        .as_ref()
        .is_some_and(|found| is_left_over(found, &cluster.name, &cluster.uid));
    let existing = found.as_ref().map(|found| found.metadata.clone());
    let why = match found {
        Some(_) if belongs_to_earlier => {
            "the existing one belongs to an earlier cluster".to_owned()
        }
        Some(secret) => match renewal(&secret, now) {
            None if !has_lost_labels(cluster, &secret) => return Ok((secret, false)),
            None => "its labels were changed".to_owned(),
            Some(renewal) => renewal.to_string(),
        },
        None => "none exists".to_owned(),
    };
    info!(secret = name, %why, "issuing a certificate");
    let secret = issue(now)?;
    if !belongs_to_earlier {
        let write = |secret| apply_over(context, cluster, secret, existing.as_ref(), BACKGROUND);
        return Ok((inherit::write(cluster, &secret, write).await?, true));
    }
    let secret = create(context, &inherit::added(cluster, &secret)).await;
    let secret = secret.map_err(|error| {
        if error.is_conflict() {
            let secret = name.to_owned();
            StepError::LeftOver { secret }
        } else {
            error.into()
        }
    })?;
    Ok((secret, true))
}

/// Whether `secret` is the cluster's, but no longer has the labels by which the operator watches it.
fn has_lost_labels(cluster: &ValidatedCluster, secret: &Secret) -> bool {
    let label = |key: &str| secret.labels().get(key).map(String::as_str);
    meta::is_own(cluster, &secret.metadata)
        && (label(names::LABEL_CLUSTER) != Some(&cluster.name)
            || label(meta::LABEL_MANAGED_BY) != Some(names::MANAGED_BY))
}

#[cfg(test)]
mod tests;
