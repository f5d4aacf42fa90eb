//! Kubernetes API access. Every call has a timeout, and errors name the call and the permission it
//! needs.

pub mod apply;
pub mod connect;
pub mod forward;
mod kubeconfig;
mod ownership;
mod proxy;
pub mod report;
pub(crate) mod temporary;
pub mod watch;

use std::collections::BTreeMap;
use std::fmt::Debug;

use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Status;
use kube::{Client, ResourceExt};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use standby_api::backup::COMPONENT_BACKUP;
use standby_api::{StandbyCluster, names};

use self::forward::Kubectl;
use crate::cluster::full_name;
use crate::document::OperatorDocument;
use crate::error::{Error, Result};
use crate::limits::{self, ms};
use crate::progress::ProgressLine;
use crate::request::PodIdentity;

/// The field manager of every patch.
pub const MANAGER: &str = names::MANAGER_REQUESTS;
/// Name of the operator's leader election Lease.
const OPERATOR_LEASE: &str = "standby-operator";
const CLUSTERS: &str = "standbyclusters.standby.dev";
/// The reason with which the API server reports a missing object.
const NOT_FOUND: &str = "NotFound";

/// Describes an API call for error messages.
#[derive(Clone, Debug)]
pub(crate) struct ApiCall {
    /// The RBAC verb.
    verb: &'static str,
    /// The resource.
    resource: &'static str,
    /// The namespace, or `None` for a cluster-wide call.
    namespace: Option<String>,
}

impl ApiCall {
    pub(crate) fn new(verb: &'static str, resource: &'static str, namespace: Option<&str>) -> Self {
        Self {
            verb,
            resource,
            namespace: namespace.map(String::from),
        }
    }

    fn describe(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("{} {} in {namespace}", self.verb, self.resource),
            None => format!("{} {}", self.verb, self.resource),
        }
    }

    /// Converts a client error of this call into the plugin's error.
    fn explain(self, error: kube::Error) -> Error {
        let what = self.describe();
        let kube::Error::Api(status) = error else {
            return Error::Unreachable {
                what,
                source: Box::new(error),
            };
        };
        match status.code {
            401 => Error::Unauthorized(status.message.clone()),
            403 => Error::Forbidden {
                verb: self.verb,
                resource: self.resource.to_owned(),
                namespace: self.namespace,
                message: status.message.clone(),
            },
            // A list never returns 404, and a missing object comes with the reason NotFound. Any
            // other 404 means that the CRD is missing.
            404 if self.resource == CLUSTERS
                && (self.verb == "list" || status.reason != NOT_FOUND) =>
            {
                Error::NotInstalled(self.resource.to_owned())
            }
            _ => Error::Api {
                what,
                message: if status.message.is_empty() {
                    status.reason.clone()
                } else {
                    status.message.clone()
                },
            },
        }
    }

    /// Runs this call with the usual timeout.
    pub(crate) fn run<T>(
        self,
        call: impl Future<Output = kube::Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        self.run_within(limits::API_CALL_MS, call)
    }

    /// Like [`Self::run`], but returns `None` if the API server refuses with an expected status.
    fn run_unless<T>(
        self,
        is_expected: fn(&Status) -> bool,
        call: impl Future<Output = kube::Result<T>>,
    ) -> impl Future<Output = Result<Option<T>>> {
        self.run(call.map(move |result| match result {
            Err(kube::Error::Api(status)) if is_expected(&status) => Ok(None),
            result => result.map(Some),
        }))
    }

    async fn run_within<T>(
        self,
        limit_ms: u64,
        call: impl Future<Output = kube::Result<T>>,
    ) -> Result<T> {
        let what = self.describe();
        let _progress = ProgressLine::start(format!("waiting for the API server: {what}"));
        let seconds = limit_ms / 1_000;
        match tokio::time::timeout(ms(limit_ms), call).await {
            Ok(done) => done.map_err(|error| self.explain(error)),
            Err(_) => Err(Error::ApiTimeout { what, seconds }),
        }
    }
}

/// The content of a Secret.
pub(crate) struct SecretData {
    name: String,
    data: BTreeMap<String, ByteString>,
}

impl SecretData {
    pub(crate) fn get(&self, key: &str) -> Result<&[u8]> {
        let value = self.data.get(key).map(|value| &value.0[..]);
        let value = value.filter(|value| !value.is_empty());
        value.ok_or_else(|| self.invalid(format!("{key} is missing or empty")))
    }

    pub(crate) fn invalid(&self, message: String) -> Error {
        let what = format!("Secret {}", self.name);
        Error::Api { what, message }
    }
}

/// A Kubernetes client with a default namespace.
#[derive(Clone)]
pub struct ApiClient {
    /// The underlying client.
    pub kube: Client,
    /// The namespace used unless a cluster name includes one.
    pub namespace: String,
    /// Forwards ports, with the same credentials.
    pub kubectl: Kubectl,
}

impl ApiClient {
    fn clusters(&self, namespace: &str) -> Api<StandbyCluster> {
        Api::namespaced(self.kube.clone(), namespace)
    }

    /// Resolves `NAME` or `NAMESPACE/NAME`; without a name, the only cluster in the namespace.
    pub async fn find(&self, given: Option<&str>) -> Result<StandbyCluster> {
        let Some(given) = given else {
            return self.only().await;
        };
        let (namespace, name) = given
            .split_once('/')
            .unwrap_or((self.namespace.as_str(), given));
        match self.get(namespace, name).await? {
            Some(cluster) => Ok(cluster),
            None => Err(self
                .no_cluster(format!("StandbyCluster {namespace}/{name} not found"))
                .await),
        }
    }

    /// Gets a cluster, or `None` if it does not exist.
    pub async fn get(&self, namespace: &str, name: &str) -> Result<Option<StandbyCluster>> {
        let api_call = ApiCall::new("get", CLUSTERS, Some(namespace));
        let api = self.clusters(namespace);
        // kube's `get_opt` would take a missing CRD for a missing cluster.
        let is_missing = |status: &Status| status.reason == NOT_FOUND;
        api_call.run_unless(is_missing, api.get(name)).await
    }

    async fn only(&self) -> Result<StandbyCluster> {
        let namespace = &self.namespace;
        let mut found = self.list(Some(namespace)).await?;
        if found.len() > 1 {
            return Err(Error::Cluster {
                message: format!("namespace {namespace} has more than one StandbyCluster"),
                found: found.iter().map(full_name).collect(),
                all_namespaces: false,
            });
        }
        if let Some(cluster) = found.pop() {
            return Ok(cluster);
        }
        let message = format!("namespace {namespace} has no StandbyCluster");
        Err(self.no_cluster(message).await)
    }

    /// Builds a not-found error that lists the clusters visible to the user.
    async fn no_cluster(&self, message: String) -> Error {
        let (found, all_namespaces) = match self.list(None).await {
            Ok(all) => (all, true),
            Err(error @ Error::NotInstalled(_)) => return error,
            Err(_) => match self.list(Some(&self.namespace)).await {
                Ok(in_namespace) => (in_namespace, false),
                Err(error) => return error,
            },
        };
        Error::Cluster {
            message,
            found: found.iter().map(full_name).collect(),
            all_namespaces,
        }
    }

    /// Lists the clusters in one namespace or in all, sorted by full name.
    pub async fn list(&self, namespace: Option<&str>) -> Result<Vec<StandbyCluster>> {
        let api: Api<StandbyCluster> = match namespace {
            Some(namespace) => self.clusters(namespace),
            None => Api::all(self.kube.clone()),
        };
        let mut found = Vec::new();
        let mut parameters = ListParams::default().limit(limits::LIST_ITEMS);
        for _ in 0..limits::LIST_PAGES {
            let api_call = ApiCall::new("list", CLUSTERS, namespace);
            let page = api_call.run(api.list(&parameters)).await?;
            found.extend(page.items);
            match page.metadata.continue_ {
                Some(next) if !next.is_empty() => parameters = parameters.continue_token(&next),
                _ => break,
            }
        }
        found.sort_by_key(full_name);
        Ok(found)
    }

    /// Applies a merge patch, and leaves its fields to the user's manifest. Returns `None` on a conflict.
    pub async fn patch(
        &self,
        cluster: &StandbyCluster,
        patch: &Value,
    ) -> Result<Option<StandbyCluster>> {
        let written = self.merge(cluster, patch).await?;
        if let Some(written) = &written {
            self.disown(written).await;
        }
        Ok(written)
    }

    async fn merge(
        &self,
        cluster: &StandbyCluster,
        patch: &Value,
    ) -> Result<Option<StandbyCluster>> {
        let namespace = cluster.namespace().unwrap_or_default();
        let parameters = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let api = self.clusters(&namespace);
        let name = cluster.name_any();
        let patch = Patch::Merge(patch);
        let write = api.patch(&name, &parameters, &patch);
        let api_call = ApiCall::new("patch", CLUSTERS, Some(&namespace));
        api_call.run_unless(Status::is_conflict, write).await
    }

    /// Creates a cluster. Returns `None` if one with its name exists.
    pub async fn create(&self, cluster: &StandbyCluster) -> Result<Option<StandbyCluster>> {
        let namespace = cluster.namespace().unwrap_or_default();
        let parameters = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        let api = self.clusters(&namespace);
        let write = api.create(&parameters, cluster);
        let api_call = ApiCall::new("create", CLUSTERS, Some(&namespace));
        api_call.run_unless(Status::is_already_exists, write).await
    }

    /// Deletes a cluster, unless it is gone or another has its name. With `version`, it also stays if it
    /// has changed since.
    pub(crate) async fn delete(
        &self,
        cluster: &StandbyCluster,
        version: Option<String>,
    ) -> Result<()> {
        let namespace = cluster.namespace().unwrap_or_default();
        let parameters = DeleteParams::background().preconditions(Preconditions {
            uid: cluster.uid(),
            resource_version: version,
        });
        let api = self.clusters(&namespace);
        let name = cluster.name_any();
        let delete = api.delete(&name, &parameters);
        let is_moot = |status: &Status| matches!(status.code, 404 | 409);
        let api_call = ApiCall::new("delete", CLUSTERS, Some(&namespace));
        api_call.run_unless(is_moot, delete).await.map(drop)
    }

    /// The user name, as authenticated by the API server.
    pub async fn user_name(&self) -> Result<String> {
        let api: Api<SelfSubjectReview> = Api::all(self.kube.clone());
        let api_call = ApiCall::new("create", "selfsubjectreviews.authentication.k8s.io", None);
        let parameters = PostParams::default();
        let review = SelfSubjectReview::default();
        let response = api_call.run(api.create(&parameters, &review)).await?;
        let name = response
            .status
            .and_then(|status| status.user_info)
            .and_then(|user| user.username)
            .filter(|name| !name.is_empty());
        name.ok_or_else(|| Error::Unauthorized("it reported no user name".to_owned()))
    }

    /// Reads a Secret in the namespace of `cluster`.
    pub(crate) async fn secret(&self, cluster: &StandbyCluster, name: &str) -> Result<SecretData> {
        let namespace = cluster.namespace().unwrap_or_default();
        let api: Api<Secret> = Api::namespaced(self.kube.clone(), &namespace);
        let api_call = ApiCall::new("get", "secrets", Some(&namespace));
        let secret = api_call.run(api.get(name)).await?;
        Ok(SecretData {
            name: format!("{namespace}/{name}"),
            data: secret.data.unwrap_or_default(),
        })
    }

    /// Reads the Secret that applications use.
    pub(crate) async fn client_secret(&self, cluster: &StandbyCluster) -> Result<SecretData> {
        let name = format!("{}-client-tls", cluster.name_any());
        self.secret(cluster, &name).await
    }

    /// Lists the pods of a cluster's nodes.
    pub async fn pods(&self, cluster: &StandbyCluster) -> Result<Vec<PodIdentity>> {
        let namespace = cluster.namespace().unwrap_or_default();
        let api: Api<Pod> = Api::namespaced(self.kube.clone(), &namespace);
        let label = format!("{}={}", names::LABEL_CLUSTER, cluster.name_any());
        let parameters = ListParams::default().labels(&label);
        let api_call = ApiCall::new("list", "pods", Some(&namespace));
        let pods = api_call.run(api.list(&parameters)).await?;
        let is_node = |pod: &&Pod| {
            let component = pod.labels().get("app.kubernetes.io/component");
            component.is_none_or(|component| component != COMPONENT_BACKUP)
        };
        let identity = |pod: &Pod| {
            let (name, uid) = (pod.name_any(), pod.uid()?);
            Some(PodIdentity { name, uid })
        };
        Ok(pods.iter().filter(is_node).filter_map(identity).collect())
    }

    /// Reads the operators' Leases. Returns `None` on any error, because the status is useful
    /// without them.
    pub async fn operators(&self, now: Timestamp) -> Option<Vec<OperatorDocument>> {
        let api: Api<Lease> = Api::all(self.kube.clone());
        let parameters = ListParams::default().fields(&format!("metadata.name={OPERATOR_LEASE}"));
        let api_call = ApiCall::new("list", "leases.coordination.k8s.io", None);
        let leases = api_call.run(api.list(&parameters)).await.ok()?;
        Some(leases.iter().map(|lease| operator(lease, now)).collect())
    }

    /// Gets an object or a list by URL path.
    pub(crate) async fn raw<T: DeserializeOwned + Debug>(
        &self,
        api_call: ApiCall,
        path: &str,
    ) -> Result<T> {
        let call = async { self.kube.request::<T>(request(path)?).await };
        api_call.run(call).await
    }

    /// Lists the objects of a namespace that match a label selector. `group` is the path of their API.
    pub(crate) async fn objects(
        &self,
        group: &str,
        resource: &'static str,
        namespace: &str,
        labels: &str,
    ) -> Result<Vec<Value>> {
        let labels = utf8_percent_encode(labels, NON_ALPHANUMERIC);
        let path = format!("{group}/namespaces/{namespace}/{resource}?labelSelector={labels}");
        let list: Value = self
            .raw(ApiCall::new("list", resource, Some(namespace)), &path)
            .await?;
        Ok(items(&list["items"]).to_vec())
    }

    /// The discovery document at `path`, which every user may read. `None` if the API is not served.
    pub(crate) async fn discovery(&self, path: &str) -> Option<Value> {
        self.raw(ApiCall::new("get", "API groups", None), path)
            .await
            .ok()
    }

    /// Gets a text response, such as a log, by URL path.
    pub(crate) async fn text(&self, api_call: ApiCall, path: &str) -> Result<String> {
        let call = async { self.kube.request_text(request(path)?).await };
        api_call.run_within(limits::LOG_CALL_MS, call).await
    }
}

/// The elements of a JSON array, or none.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn request(path: &str) -> kube::Result<http::Request<Vec<u8>>> {
    http::Request::get(path)
        .body(Vec::new())
        .map_err(kube::Error::HttpError)
}

fn operator(lease: &Lease, now: Timestamp) -> OperatorDocument {
    let spec = lease.spec.as_ref();
    let holder = spec
        .and_then(|spec| spec.holder_identity.clone())
        .filter(|holder| !holder.is_empty());
    let renewed = spec
        .and_then(|spec| spec.renew_time.as_ref())
        .map(|time| time.0);
    let fresh = renewed.is_some_and(|then| {
        now.duration_since(then).as_millis() < i128::from(limits::LEASE_EXPIRED_MS)
    });
    OperatorDocument {
        namespace: lease.namespace().unwrap_or_default(),
        is_leader: holder.is_some() && fresh,
        holder,
        renewed,
    }
}
