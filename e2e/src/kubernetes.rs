//! Access to the Kubernetes API: a typed client, `kubectl` and `helm`, waits with timeouts, and
//! per-test namespaces.

use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use standby_api::StandbyCluster;
use tokio::process::Command;

use crate::command::{self, poll_until};
use crate::error::{Error, Result};
use crate::limits::{API_CALL_TIMEOUT, COMMAND_TIMEOUT, LOG_TAIL_LINES, NAMESPACE_GONE_TIMEOUT};
use crate::programs::Programs;

/// A connection to the API server of a local cluster.
#[derive(Clone)]
pub struct Kubernetes {
    /// The typed client.
    pub client: Client,
    kubeconfig: PathBuf,
    kubectl: PathBuf,
    helm: PathBuf,
}

impl Kubernetes {
    /// Creates a client without sending a request.
    pub async fn connect(kubeconfig: PathBuf, programs: &Programs) -> Result<Self> {
        let read = Kubeconfig::read_from(&kubeconfig)?;
        let mut config =
            Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await?;
        config.connect_timeout = Some(Duration::from_secs(3));
        config.read_timeout = Some(API_CALL_TIMEOUT);
        // Measure the read timeout from the request, not from the connection's last use.
        config.reset_reader_on_write = true;
        Ok(Self {
            client: Client::try_from(config)?,
            kubeconfig,
            kubectl: programs.path("kubectl"),
            helm: programs.path("helm"),
        })
    }

    /// Succeeds if the API server reports that it is ready.
    pub async fn is_ready(&self) -> Result<()> {
        let request = http_get("/readyz");
        self.client
            .request_text(request)
            .await
            .map(drop)
            .map_err(Error::from)
    }

    /// The API for one kind of object in a namespace.
    pub fn objects<K>(&self, namespace: &str) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Runs `kubectl` and returns its standard output.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.kubectl);
        command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(arguments);
        command::output(command, COMMAND_TIMEOUT * 5).await
    }

    /// Runs a shell script in which `kubectl` defaults to `namespace`. Stops at the first failing
    /// command.
    pub async fn shell(&self, namespace: &str, commands: &str) -> Result<String> {
        let script = format!("kubectl() {{ \"$KUBECTL\" -n {namespace} \"$@\"; }}\n{commands}");
        let mut command = Command::new("sh");
        command
            .args(["-ec", &script])
            .env("KUBECTL", &self.kubectl)
            .env("KUBECONFIG", &self.kubeconfig)
            .current_dir(self.kubeconfig.with_file_name("."));
        command::output(command, COMMAND_TIMEOUT * 5).await
    }

    /// The number of `StandbyCluster` status writes since the API server started, from its metrics.
    pub async fn status_writes(&self) -> Result<u64> {
        let text = self.kubectl(&["get", "--raw", "/metrics"]).await?;
        let of_status = |line: &&str| {
            line.starts_with("apiserver_request_total{")
                && line.contains(r#"resource="standbyclusters""#)
                && line.contains(r#"subresource="status""#)
        };
        let counts = text.lines().filter(of_status);
        let counts = counts.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        Ok(counts.sum())
    }

    /// Runs `helm` and returns its standard output.
    pub async fn helm(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.helm);
        command.args(arguments).env("KUBECONFIG", &self.kubeconfig);
        // Neither read nor modify the user's own Helm configuration.
        let home = self.kubeconfig.with_file_name("helm");
        command
            .env("HELM_CACHE_HOME", &home)
            .env("HELM_CONFIG_HOME", &home);
        command.env("HELM_DATA_HOME", &home);
        command::output(command, COMMAND_TIMEOUT * 5).await
    }

    /// Applies YAML documents with server-side apply.
    pub async fn apply_text(&self, text: &str) -> Result<String> {
        let name = format!("apply-{}-{}.yaml", std::process::id(), text.len());
        let file = self.kubeconfig.with_file_name(name);
        std::fs::write(&file, text).map_err(Error::file("write", &file))?;
        let path = file.to_string_lossy();
        let answer = self
            .kubectl(&["apply", "--server-side", "--force-conflicts", "-f", &path])
            .await;
        std::fs::remove_file(&file).map_err(Error::file("remove", &file))?;
        answer
    }

    /// Succeeds if exactly `count` Nodes are Ready; otherwise describes which are.
    pub async fn nodes_ready(&self, count: usize) -> std::result::Result<(), String> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        let list = nodes
            .list(&ListParams::default())
            .await
            .map_err(|error| error.to_string())?;
        let ready: Vec<String> = list
            .items
            .iter()
            .filter(|node| node_is_ready(node))
            .map(ResourceExt::name_any)
            .collect();
        if ready.len() == count {
            Ok(())
        } else {
            Err(format!(
                "{} of {} nodes Ready: {}",
                ready.len(),
                count,
                ready.join(", ")
            ))
        }
    }

    /// Waits until all replicas of a Deployment are ready.
    pub async fn deployment_ready(
        &self,
        namespace: &str,
        name: &str,
        limit: Duration,
    ) -> Result<()> {
        let api: Api<Deployment> = self.objects(namespace);
        poll_until(
            &format!("deployment {name} to be ready"),
            limit,
            async || {
                let deployment = api.get(name).await.map_err(|error| error.to_string())?;
                let wanted = deployment.spec.replicas.unwrap_or(1);
                let status = deployment.status.unwrap_or_default();
                let fresh = status.observed_generation == deployment.metadata.generation;
                match status.ready_replicas.unwrap_or(0) {
                    ready if fresh && ready == wanted => Ok(()),
                    ready => Err(format!("{ready} of {wanted} replicas are ready")),
                }
            },
        )
        .await
    }

    /// Polls an object until `check` returns `Ok`. Its `Err` describes the observed state.
    pub async fn wait_for<K, T>(
        &self,
        what: &str,
        (namespace, name): (&str, &str),
        limit: Duration,
        check: impl Fn(&K) -> std::result::Result<T, String>,
    ) -> Result<T>
    where
        K: Resource<Scope = NamespaceResourceScope> + Clone + DeserializeOwned + std::fmt::Debug,
        K::DynamicType: Default,
    {
        let api: Api<K> = self.objects(namespace);
        poll_until(what, limit, async || {
            let found = api.get_opt(name).await.map_err(|error| error.to_string())?;
            check(&found.ok_or_else(|| format!("{name} does not exist"))?)
        })
        .await
    }

    /// Creates a namespace for one test, after removing any leftover of an interrupted run.
    pub async fn namespace(&self, name: &str) -> Result<TestNamespace> {
        let api: Api<Namespace> = Api::all(self.client.clone());
        if api.get_opt(name).await?.is_some() {
            let left = TestNamespace {
                api: self.clone(),
                name: name.to_owned(),
            };
            left.remove().await?;
        }
        let object = Namespace {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                ..ObjectMeta::default()
            },
            ..Namespace::default()
        };
        api.create(&PostParams::default(), &object).await?;
        Ok(TestNamespace {
            api: self.clone(),
            name: name.to_owned(),
        })
    }

    /// Turns off the deletion protection of every cluster in a namespace.
    pub async fn unprotect(&self, namespace: &str) -> Result<()> {
        let clusters: Api<StandbyCluster> = self.objects(namespace);
        let listed = match clusters.list_metadata(&ListParams::default()).await {
            // The CRD is not installed.
            Err(error) if is_not_found(&error) => return Ok(()),
            listed => listed?,
        };
        // The field is removed instead of set to false, because the CRD of an older release lacks it.
        let patch = Patch::Merge(serde_json::json!({"spec": {"deletionProtection": null}}));
        for cluster in listed {
            let name = cluster.name_any();
            let params = PatchParams::default();
            match clusters.patch_metadata(&name, &params, &patch).await {
                Err(error) if !is_not_found(&error) => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// The persistent volumes bound to the PVCs of a namespace.
    pub async fn volumes_of(&self, namespace: &str) -> Result<Vec<PersistentVolume>> {
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        let list = api.list(&ListParams::default()).await?;
        let of = |volume: &PersistentVolume| {
            let pvc = volume
                .spec
                .as_ref()
                .and_then(|spec| spec.claim_ref.as_ref());
            pvc.and_then(|pvc| pvc.namespace.as_deref()) == Some(namespace)
        };
        Ok(list.items.into_iter().filter(of).collect())
    }

    /// Collects a namespace's objects, Events and log tails, for diagnosing a failure.
    pub async fn diagnostics(&self, namespace: &str) -> String {
        let mut sections = Vec::new();
        let wide = [
            "get",
            "pods,services,persistentvolumeclaims,standbyclusters,standbyviews",
        ];
        let lines = format!("--tail={LOG_TAIL_LINES}");
        let mut commands = vec![
            [&wide[..], &["-o", "wide", "-n", namespace]].concat(),
            vec!["get", "standbyclusters", "-o", "yaml", "-n", namespace],
            vec!["get", "events", "--sort-by=.lastTimestamp", "-n", namespace],
        ];
        let pods: Api<Pod> = self.objects(namespace);
        let names: Vec<String> = match pods.list(&ListParams::default()).await {
            Ok(list) => list.items.iter().map(ResourceExt::name_any).collect(),
            Err(error) => return format!("cannot list pods: {error}"),
        };
        for name in &names {
            let log = [
                "logs",
                name,
                "--all-containers",
                "--prefix",
                lines.as_str(),
                "-n",
            ];
            commands.push([&log[..], &[namespace]].concat());
            commands.push([&log[..], &[namespace, "--previous"]].concat());
        }
        for command in commands {
            let Ok(text) = self.kubectl(&command).await else {
                continue;
            };
            sections.push(format!("$ kubectl {}\n{text}", command.join(" ")));
        }
        sections.join("\n")
    }
}

/// The IP of a pod.
pub fn pod_address(pod: &Pod) -> Result<&str> {
    let address = pod
        .status
        .as_ref()
        .and_then(|status| status.pod_ip.as_deref());
    address.ok_or_else(|| Error::Unexpected(format!("{} has no address", pod.name_any())))
}

/// Whether a pod is Ready.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|all| {
        all.iter()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True")
    })
}

fn http_get(path: &str) -> http::Request<Vec<u8>> {
    http::Request::get(path)
        .body(Vec::new())
        .expect("the path is a constant")
}

fn node_is_ready(node: &Node) -> bool {
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|all| {
        all.iter()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True")
    })
}

/// The namespace of one test. Call [`TestNamespace::remove`] when the test is done.
pub struct TestNamespace {
    api: Kubernetes,
    /// Its name.
    pub name: String,
}

impl TestNamespace {
    /// Starts deleting the namespace, without waiting.
    pub async fn delete(&self) -> Result<()> {
        let namespaces: Api<Namespace> = Api::all(self.api.client.clone());
        self.api.unprotect(&self.name).await?;
        // The admission policy reads the clusters from a cache, so it may still refuse for a moment.
        let what = format!("the deletion of namespace {} to be accepted", self.name);
        poll_until(&what, COMMAND_TIMEOUT, async || {
            match namespaces
                .delete(&self.name, &DeleteParams::default())
                .await
            {
                Err(error) if !is_not_found(&error) => Err(error.to_string()),
                _ => Ok(()),
            }
        })
        .await
    }

    /// Deletes the namespace and waits until it and its volumes are gone.
    pub async fn remove(self) -> Result<()> {
        self.delete().await?;
        let namespaces: Api<Namespace> = Api::all(self.api.client.clone());
        poll_until(
            &format!("namespace {} to be deleted", self.name),
            NAMESPACE_GONE_TIMEOUT,
            async || {
                match namespaces.get_opt(&self.name).await {
                    Ok(None) => {}
                    Ok(Some(left)) => return Err(termination_messages(&left)),
                    Err(error) => return Err(error.to_string()),
                }
                match self.api.volumes_of(&self.name).await {
                    Ok(left) if left.is_empty() => Ok(()),
                    Ok(left) => Err(format!("{} volumes are left", left.len())),
                    Err(error) => Err(error.to_string()),
                }
            },
        )
        .await
    }
}

fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404)
}

/// The condition messages of a namespace that is stuck terminating.
fn termination_messages(namespace: &Namespace) -> String {
    let conditions = namespace
        .status
        .as_ref()
        .and_then(|status| status.conditions.clone());
    let texts = conditions
        .unwrap_or_default()
        .into_iter()
        .filter_map(|one| one.message);
    texts.collect::<Vec<_>>().join("; ")
}

/// The last lines of a file, or the error from reading it.
pub fn tail(file: &Path) -> String {
    match std::fs::read_to_string(file) {
        Ok(text) => {
            let lines: Vec<&str> = text.lines().collect();
            lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
        }
        Err(error) => format!("{}: {error}", file.display()),
    }
}
