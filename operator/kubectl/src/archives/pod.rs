//! Runs `standby-node archives` in a temporary pod, when no archiver is left to run it in.

use std::hash::{BuildHasher as _, RandomState};

use kube::ResourceExt as _;
use serde_json::Value;
use standby_api::StandbyCluster;
use tokio::time::{Instant, sleep};

use super::manifests::Manifests;
use super::{CONTAINER, cause};
use crate::client::temporary::{Kind, Temporary};
use crate::client::{ApiCall, ApiClient, items};
use crate::cluster::backup_spec;
use crate::error::{Error, Result};
use crate::limits::{ARCHIVES_MS, ARCHIVES_START_MS, WAIT_POLL_MS, ms};
use crate::progress::ProgressLine;
use crate::resources::Constraints;
use crate::restore::require_objects;
use crate::terminal::interrupted;
use crate::text::one_line;

const PODS: Kind = ("/api/v1", "pods");
const ACCOUNTS: Kind = ("/api/v1", "serviceaccounts");
const POLICIES: Kind = ("/apis/networking.k8s.io/v1", "networkpolicies");

/// Lists the archives or deletes one, and returns the output. `api` is in the namespace of `cluster`.
pub(super) async fn run(
    api: &ApiClient,
    cluster: &StandbyCluster,
    image: Option<&str>,
    delete: Option<&str>,
) -> Result<Vec<u8>> {
    let store = &backup_spec(cluster)?.store;
    // The pod gets the store's credentials, so its image is not taken from any object that looks like
    // an operator.
    let image = image.or(cluster.spec.image.as_deref()).ok_or_else(|| {
        Error::Usage(
            "the manifest has no spec.image, so pass the node image with --image. In the operator's \
             namespace, `kubectl set env deployment --all --list` shows it as STANDBY_NODE_IMAGE"
                .to_owned(),
        )
    })?;
    let secrets = store.credentials_secret.iter().chain(&store.ca_secret);
    require_objects(api, secrets.map(|secret| &secret.name).collect(), store).await?;
    let constraints = Constraints::read(api, &api.namespace).await;
    let suffix = RandomState::new().hash_one(()) >> 40;
    let manifests = Manifests {
        cluster,
        store,
        name: format!("{}-archives-{suffix:06x}", cluster.name_any()),
    };
    let objects = [
        (ACCOUNTS, manifests.account()),
        (POLICIES, manifests.policy()),
        (PODS, Some(manifests.pod(image, delete, &constraints))),
    ];
    let mut temporary = Temporary::new(api);
    let work = Box::pin(async {
        for (kind, object) in &objects {
            if let Some(object) = object {
                temporary.create(*kind, object).await?;
            }
        }
        output(api, &manifests.name).await
    });
    let result = tokio::select! {
        result = work => result,
        () = interrupted() => Err(Error::Interrupted("the same command goes on from here".to_owned())),
    };
    temporary.delete().await;
    result
}

/// Waits until the pod's command has ended, and returns its result.
async fn output(api: &ApiClient, name: &str) -> Result<Vec<u8>> {
    let namespace = &api.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let failure = |message| Error::Api {
        what: format!("pod {namespace}/{name}"),
        message,
    };
    let progress = ProgressLine::start(format!("waiting for pod {name}"));
    let start = Instant::now();
    let exit_code = loop {
        let pod: Value = api
            .raw(ApiCall::new("get", "pods", Some(namespace)), &path)
            .await?;
        let status = &pod["status"];
        let mut containers = items(&status["containerStatuses"]).iter();
        let container = containers.find(|container| container["name"] == CONTAINER);
        let state = container.map_or(&Value::Null, |container| &container["state"]);
        if let Some(code) = state["terminated"]["exitCode"].as_i64() {
            break code;
        }
        let (doing, limit) = if state["running"].is_object() {
            ("it is running".to_owned(), ms(ARCHIVES_MS))
        } else {
            let sources = [&state["waiting"], status].into_iter();
            let mut sources = sources.chain(items(&status["conditions"]));
            let message =
                sources.find_map(|source| source["message"].as_str().or(source["reason"].as_str()));
            (
                one_line(message.unwrap_or("it is starting")),
                ms(ARCHIVES_START_MS),
            )
        };
        if status["phase"] == "Failed" {
            return Err(failure(doing));
        }
        if start.elapsed() >= limit {
            return Err(failure(format!("no result within {limit:?}: {doing}")));
        }
        progress.show(&format!("waiting for pod {name}: {doing}"));
        sleep(ms(WAIT_POLL_MS)).await;
    };
    let call = ApiCall::new("get", "pods/log", Some(namespace));
    let log = api
        .text(call, &format!("{path}/log?container={CONTAINER}"))
        .await?;
    if exit_code != 0 {
        return Err(failure(format!("exit code {exit_code}: {}", cause(&log))));
    }
    // The log also has standard error.
    let list = log.lines().rfind(|line| line.starts_with('['));
    Ok(list.unwrap_or_default().into())
}
