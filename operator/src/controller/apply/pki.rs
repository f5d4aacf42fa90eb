//! Certificates: made when they are missing, renewed when two thirds of their life have passed. What
//! they say is decided in the core; this step reads and writes Secrets.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams, PostParams};
use standby_operator_core::build::pki::{Authority, Issued, Subject};
use standby_operator_core::build::{rotation, secret};
use standby_operator_core::validate::ValidatedCluster;
use tracing::info;

use super::StepError;
use crate::context::{Context, Key};
use crate::k8s::call::{ApiError, FIRST, MANAGER, USUAL, apply, within};
use crate::nodes::tls::OperatorTls;

/// What came of making several objects. One that is refused may be so for long, and keeps no other from being
/// made.
#[derive(Debug, Default)]
pub struct Made {
    /// The operator's identity, if it could be made or read.
    pub tls: Option<Arc<OperatorTls>>,
    /// The first failure.
    pub failed: Option<StepError>,
    /// A certificate was issued.
    anew: bool,
    /// A pod that was asked for has no certificate.
    lacking: bool,
}

impl Made {
    /// What the making of one of them brought. Keeps its failure, if it is the first.
    pub fn took<T>(&mut self, result: Result<T, impl Into<StepError>>) -> Option<T> {
        match result {
            Ok(made) => Some(made),
            Err(error) => {
                self.failed.get_or_insert_with(|| error.into());
                None
            }
        }
    }
}

/// Nothing but a failure.
impl From<StepError> for Made {
    fn from(error: StepError) -> Self {
        Self {
            failed: Some(error),
            ..Self::default()
        }
    }
}

async fn get(context: &Context, namespace: &str, name: &str) -> Result<Option<Secret>, StepError> {
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), namespace);
    Ok(within(USUAL, format!("read Secret {name}"), secrets.get_opt(name)).await?)
}

/// Made, not applied: of two operators one must lose. And a Secret that an earlier cluster left is in the way
/// until Kubernetes has collected it: what was written over it could go with it.
async fn create(context: &Context, secret: &Secret) -> Result<Secret, ApiError> {
    let namespace = secret.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
    let params = PostParams {
        field_manager: Some(MANAGER.into()),
        ..PostParams::default()
    };
    let what = format!("create Secret {}", secret.name_any());
    within(USUAL, what, secrets.create(&params, secret)).await
}

/// Whether a Secret goes with an earlier cluster of the same name, and not with the one of this `uid`.
fn is_left_over(secret: &Secret, uid: &str) -> bool {
    let owners = secret.owner_references().iter();
    let clusters = owners.filter(|owner| owner.kind == "StandbyCluster");
    let uids: Vec<&str> = clusters.map(|owner| owner.uid.as_str()).collect();
    !uids.is_empty() && !uids.contains(&uid)
}

/// The operator's identity towards the cluster of this `uid`, if it was made before: what a new leader needs
/// first.
pub async fn identity(
    context: &Context,
    key: &Key,
    uid: &str,
) -> Result<Option<OperatorTls>, StepError> {
    let name = secret::operator_name(&key.name);
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &key.namespace);
    let found = within(FIRST, format!("read Secret {name}"), secrets.get_opt(&name)).await?;
    let ours = found.filter(|found| !is_left_over(found, uid));
    Ok(ours.as_ref().and_then(OperatorTls::from_secret))
}

/// Sees to the certificates of pods that are about to be made. Fails when one of them would have none: it
/// could not start. What else is refused keeps no pod from being made.
pub async fn ensure(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
) -> Result<(), StepError> {
    let (authority, _) = authority(context, cluster).await?;
    let made = leaves(context, cluster, &authority, pods).await;
    match made.failed {
        Some(error) if made.lacking => Err(error),
        _ => Ok(()),
    }
}

/// Sees to every certificate of the cluster, of all `pods` there should be, and takes the next step of a new CA
/// when all of them agree with the last one. Fails when there is no CA to issue any.
pub async fn keep(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
) -> Result<Made, StepError> {
    let (authority, stored) = authority(context, cluster).await?;
    let mut made = leaves(context, cluster, &authority, pods).await;
    let agree = !made.anew && made.failed.is_none();
    if let Some(stored) = stored.filter(|_| agree) {
        made.took(rotate(context, cluster, &stored).await);
    }
    Ok(made)
}

/// Renews the certificates of a cluster that is paused, and makes none that is missing: whoever paused it may be
/// about to put Secrets back.
pub async fn renew(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
) -> Result<Made, StepError> {
    let stands = async |name: String| {
        let found = get(context, &cluster.namespace, &name).await?;
        Ok::<_, StepError>(found.is_some_and(|found| !is_left_over(&found, &cluster.uid)))
    };
    for name in [
        secret::authority_name(&cluster.name),
        secret::client_name(&cluster.name),
        secret::operator_name(&cluster.name),
    ] {
        if !stands(name).await? {
            return Ok(Made::default());
        }
    }
    let mut standing = Vec::new();
    for pod in pods {
        if stands(secret::node_name(pod)).await? {
            standing.push(pod.clone());
        }
    }
    let (authority, _) = authority(context, cluster).await?;
    Ok(leaves(context, cluster, &authority, &standing).await)
}

/// Takes the next step of a new CA, if one is due.
async fn rotate(
    context: &Context,
    cluster: &ValidatedCluster,
    stored: &Secret,
) -> Result<(), StepError> {
    let now = Timestamp::now();
    let Some(step) = rotation::due(stored, now) else {
        return Ok(());
    };
    let name = secret::authority_name(&cluster.name);
    let patch = rotation::patch(stored, step, &cluster.name, &cluster.namespace, now)?;
    info!(secret = name, ?step, "a new CA takes the old one's place");
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = PatchParams {
        field_manager: Some(MANAGER.into()),
        ..PatchParams::default()
    };
    let patch = Patch::Merge(patch);
    let call = secrets.patch_metadata(&name, &params, &patch);
    match within(USUAL, format!("rotate {name}"), call).await {
        // Somebody else took the step: the next look sees it.
        Err(error) if error.is_conflict() => Ok(()),
        other => Ok(other.map(|_| ())?),
    }
}

/// Sees to the certificates below the CA.
async fn leaves(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    pods: &[String],
) -> Made {
    let mut made = Made::default();
    let name = secret::client_name(&cluster.name);
    let client = |issued: &Issued| secret::client(cluster, issued);
    let client = leaf(context, cluster, authority, &name, &Subject::Client, client).await;
    if let Some((_, anew)) = made.took(client) {
        made.anew |= anew;
    }
    for pod in pods {
        let subject = Subject::Node {
            cluster: &cluster.name,
            namespace: &cluster.namespace,
            pod,
        };
        let name = secret::node_name(pod);
        let node = |issued: &Issued| secret::node(cluster, pod, issued);
        let node = leaf(context, cluster, authority, &name, &subject, node).await;
        match made.took(node) {
            Some((_, anew)) => made.anew |= anew,
            None => made.lacking = true,
        }
    }
    let name = secret::operator_name(&cluster.name);
    let operator = |issued: &Issued| secret::operator(cluster, issued);
    let subject = Subject::Operator;
    let operator = leaf(context, cluster, authority, &name, &subject, operator).await;
    if let Some((own, anew)) = made.took(operator) {
        made.anew |= anew;
        let tls = OperatorTls::from_secret(&own)
            .expect("a certificate that needs no renewal, or was just issued, is whole");
        made.tls = Some(Arc::new(tls));
    }
    made
}

/// The CA, and as what it is stored if it was: never made anew while there is one, since every
/// certificate hangs on it. That of an earlier cluster is waited for until it is gone.
async fn authority(
    context: &Context,
    cluster: &ValidatedCluster,
) -> Result<(Authority, Option<Secret>), StepError> {
    let name = secret::authority_name(&cluster.name);
    let ours = |found: &Secret| !is_left_over(found, &cluster.uid);
    let found = get(context, &cluster.namespace, &name).await?;
    if let Some(found) = found.filter(ours) {
        return Ok((Authority::from_secret(&found)?, Some(found)));
    }
    let made = Authority::new(&cluster.name, &cluster.namespace, Timestamp::now())?;
    match create(context, &secret::authority(cluster, &made)).await {
        Ok(_) => {
            info!("made the cluster's CA");
            return Ok((made, None));
        }
        Err(error) if error.is_conflict() => {}
        Err(error) => return Err(error.into()),
    }
    // Another operator may have made it meanwhile.
    let found = get(context, &cluster.namespace, &name).await?;
    let found = found.filter(ours);
    let found = found.ok_or(StepError::LeftOver { secret: name })?;
    Ok((Authority::from_secret(&found)?, Some(found)))
}

async fn leaf(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Authority,
    name: &str,
    subject: &Subject<'_>,
    build: impl Fn(&Issued) -> Secret,
) -> Result<(Secret, bool), StepError> {
    let now = Timestamp::now();
    let found = get(context, &cluster.namespace, name).await?;
    let left_over = found
        .as_ref()
        .is_some_and(|found| is_left_over(found, &cluster.uid));
    let why = match found {
        Some(_) if left_over => "there is only that of an earlier cluster".to_owned(),
        Some(secret) => match authority.renewal(&secret, subject, now) {
            None => return Ok((secret, false)),
            Some(renewal) => renewal.to_string(),
        },
        None => "there was none".to_owned(),
    };
    info!(secret = name, %why, "issuing a certificate");
    let secret = build(&authority.issue(subject, now)?);
    if !left_over {
        return Ok((apply(&context.client, &secret, USUAL).await?, true));
    }
    let secret = create(context, &secret).await;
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

#[cfg(test)]
mod tests {
    use http::Method;
    use jiff::SignedDuration;
    use serde_json::json;

    use super::*;
    use crate::test_support::{cluster, context, failure, key, serve};

    /// A cluster of the same name that was deleted a moment ago.
    fn earlier() -> ValidatedCluster {
        let mut earlier = cluster();
        earlier.uid = "earlier".into();
        earlier
    }

    #[tokio::test]
    async fn the_ca_of_an_earlier_cluster_is_waited_for() {
        let (context, mut server) = context();
        let ca = Authority::new("db", "shop", Timestamp::now()).expect("a CA");
        let stored = json!(secret::authority(&earlier(), &ca));
        let run = tokio::spawn(async move { ensure(&context, &cluster(), &[]).await });
        serve(&mut server, 200, stored.clone()).await;
        let (method, _) = serve(&mut server, 409, failure(409, "AlreadyExists")).await;
        assert_eq!(method, Method::POST, "it is made, never changed");
        serve(&mut server, 200, stored).await;
        let error = run.await.expect("it ends").expect_err("it is there still");
        assert!(matches!(error, StepError::LeftOver { .. }), "{error}");
        let more = server.next_request().await;
        assert!(more.is_none(), "nothing is issued by it");
    }

    #[tokio::test]
    async fn a_secret_that_is_missing_while_the_cluster_is_paused_is_not_made() {
        let (context, mut server) = context();
        let ca = Authority::new("db", "shop", Timestamp::now()).expect("a CA");
        let run = tokio::spawn(async move { renew(&context, &cluster(), &[]).await });
        serve(&mut server, 200, json!(secret::authority(&cluster(), &ca))).await;
        let (method, _) = serve(&mut server, 404, failure(404, "NotFound")).await;
        assert_eq!(method, Method::GET);
        let made = run.await.expect("it ends").expect("nothing failed");
        assert!(made.tls.is_none() && made.failed.is_none());
        let more = server.next_request().await;
        assert!(more.is_none(), "nothing is made");
    }

    #[tokio::test]
    async fn certificates_of_a_paused_cluster_are_renewed_before_they_expire() {
        let (context, mut server) = context();
        let now = Timestamp::now();
        let ca = Authority::new("db", "shop", now).expect("a CA");
        let long_ago = now - SignedDuration::from_hours(24 * 3 * 365);
        let issue = |subject, at| ca.issue(subject, at).expect("it is issued");
        let stored = json!(secret::authority(&cluster(), &ca));
        let client = json!(secret::client(
            &cluster(),
            &issue(&Subject::Client, long_ago)
        ));
        let operator = json!(secret::operator(
            &cluster(),
            &issue(&Subject::Operator, now)
        ));
        let run = tokio::spawn(async move { renew(&context, &cluster(), &[]).await });
        for secret in [&stored, &client, &operator, &stored, &client] {
            serve(&mut server, 200, secret.clone()).await;
        }
        let (method, _) = serve(&mut server, 200, client).await;
        assert_eq!(
            method,
            Method::PATCH,
            "the client's certificate had expired"
        );
        serve(&mut server, 200, operator).await;
        let made = run.await.expect("it ends").expect("nothing failed");
        assert!(made.anew && made.failed.is_none());
    }

    #[tokio::test]
    async fn no_certificate_is_written_over_one_of_an_earlier_cluster() {
        let (context, mut server) = context();
        let now = Timestamp::now();
        let ca = Authority::new("db", "shop", now).expect("a CA");
        let subject = Subject::Node {
            cluster: "db",
            namespace: "shop",
            pod: "db-1",
        };
        let issue = |subject: &Subject<'_>| ca.issue(subject, now).expect("it is issued");
        let client = json!(secret::client(&cluster(), &issue(&Subject::Client)));
        let node = json!(secret::node(&earlier(), "db-1", &issue(&subject)));
        let operator = json!(secret::operator(&cluster(), &issue(&Subject::Operator)));
        let stored = json!(secret::authority(&cluster(), &ca));
        let pods = ["db-1".to_owned()];
        let run = tokio::spawn(async move { ensure(&context, &cluster(), &pods).await });
        serve(&mut server, 200, stored).await;
        serve(&mut server, 200, client).await;
        serve(&mut server, 200, node).await;
        let (method, _) = serve(&mut server, 409, failure(409, "AlreadyExists")).await;
        assert_eq!(method, Method::POST, "it is made, never changed");
        serve(&mut server, 200, operator).await;
        let made = run.await.expect("it ends");
        made.expect_err("a pod would start with what is about to go");
    }

    #[tokio::test]
    async fn the_identity_of_an_earlier_cluster_is_not_taken() {
        let now = Timestamp::now();
        let ca = Authority::new("db", "shop", now).expect("a CA");
        let issued = ca.issue(&Subject::Operator, now).expect("it is issued");
        let stored = |cluster: &ValidatedCluster| json!(secret::operator(cluster, &issued));
        for (stored, taken) in [(stored(&earlier()), false), (stored(&cluster()), true)] {
            let (context, mut server) = context();
            let uid = cluster().uid;
            let run = tokio::spawn(async move { identity(&context, &key(), &uid).await });
            serve(&mut server, 200, stored).await;
            let found = run.await.expect("it ends").expect("it was read");
            assert_eq!(found.is_some(), taken);
        }
    }
}
