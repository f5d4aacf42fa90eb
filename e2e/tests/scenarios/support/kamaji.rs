//! Kamaji from its own chart, its tenants, and the etcd that it would otherwise use. All run in the
//! test's namespace and on one host.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_client::UserAddOptions;
use k8s_openapi::api::core::v1::{Secret, Service};
use serde_json::{Value, json};
use standby_e2e::cluster::host::Host;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result};
use standby_e2e::kubernetes::Kubernetes;
use standby_e2e::limits::API_READY_TIMEOUT;
use standby_e2e::progress::Progress;
use standby_e2e::{images, paths, programs};
use standby_workload::{Target, Tls};

use super::cert_manager::{self, credentials};
use crate::runner::TestEnv;

/// Allows for compiling Kamaji and cert-manager.
pub const TIMEOUT: Duration = Duration::from_mins(45);
/// The release that stands in for the etcd in Kamaji's chart.
pub const ETCD_RELEASE: &str = "kamaji-etcd";
/// The newest version that Kamaji accepts. The tenants' images have the local Kubernetes' programs.
const VERSION: &str = "v1.30.2";
/// The prebuilt programs need the dynamic loader, although they link to no library.
const LOADER: &str = "/lib64/ld-linux-x86-64.so.2";

/// Kamaji always pulls the API server's image, and no registry has it.
const NEVER_PULL: &str = r#"
version=$(kubectl api-resources --no-headers | awk '$1 == "mutatingadmissionpolicies" {print $2}')
kubectl apply -f - <<END
apiVersion: $version
kind: MutatingAdmissionPolicy
metadata: {name: never-pull}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    objectSelector: {matchExpressions: [{key: kamaji.clastix.io/name, operator: Exists}]}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >
          Object{spec: Object.spec{containers: [
            Object.spec.containers{name: "kube-apiserver", imagePullPolicy: "Never"}]}}
---
apiVersion: $version
kind: MutatingAdmissionPolicyBinding
metadata: {name: never-pull}
spec: {policyName: never-pull}
END"#;

/// Removes what is not namespaced, and the finalizers that would outlive Kamaji.
const REMOVE: &str = r#"
for object in $(kubectl get tenantcontrolplanes,datastores,secrets -o name); do
    kubectl patch "$object" --type=merge -p '{"metadata": {"finalizers": null}}'
done
kubectl delete crd tenantcontrolplanes.kamaji.clastix.io datastores.kamaji.clastix.io
kubectl delete mutatingadmissionpolicies,mutatingadmissionpolicybindings never-pull"#;

/// What a test needs to run Kamaji.
pub struct Kamaji<'a> {
    env: &'a TestEnv,
    chart: PathBuf,
    /// The host of Kamaji, its tenants and its etcd.
    pub host: Host,
}

/// Installs cert-manager and Kamaji's CRDs, and loads the images, for the time of `test`.
pub async fn with_kamaji<'a>(
    env: &'a TestEnv,
    host: Host,
    test: impl AsyncFnOnce(&Kamaji<'a>) -> Result<()>,
) -> Result<()> {
    let (program, chart) = programs::build_kamaji(&Progress::new())?;
    cert_manager::install(env).await?;
    let kamaji = Kamaji { env, chart, host };
    let etcd = programs::build_etcd(&Progress::new())?.path("etcd");
    let archive = env.cluster.layout.directory().join("kamaji.tar");
    for (name, binary) in [("kamaji", program), ("etcd", etcd)] {
        images::pack(&binary, name, images::TAG, &archive)?;
        // Kamaji's migration job may run on any host.
        env.cluster.load(std::slice::from_ref(&archive)).await?;
    }
    for name in [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ] {
        let reference = format!("registry.k8s.io/{name}:{VERSION}");
        images::pack_as_root(&env.cluster.programs.path(name), name, &reference, &archive)?;
        host.load(&env.cluster.programs, &archive).await?;
    }
    let crds = kamaji.chart.join("crds");
    let crds = crds.display();
    kamaji
        .shell(&format!(
            "kubectl apply --server-side -f {crds}
            kubectl wait --for=condition=Established -f {crds}
            {NEVER_PULL}"
        ))
        .await?;

    let outcome = Box::pin(test(&kamaji)).await;
    if outcome.is_err() {
        eprintln!("{}", env.cluster.api.diagnostics(&env.namespace).await);
    }
    kamaji
        .helm(&["uninstall", "kamaji", "--ignore-not-found", "--wait"])
        .await?;
    kamaji.shell(REMOVE).await?;
    outcome
}

/// The chart that stands in for the etcd in Kamaji's chart.
pub fn etcd_chart() -> String {
    let chart = paths::repository().join("e2e/manifests/kamaji-etcd");
    chart.to_string_lossy().into_owned()
}

impl Kamaji<'_> {
    /// Runs a script in the test's namespace.
    pub async fn shell(&self, script: &str) -> Result<String> {
        self.env
            .cluster
            .api
            .shell(&self.env.namespace, script)
            .await
    }

    /// Runs Helm in the test's namespace.
    pub async fn helm(&self, arguments: &[&str]) -> Result<String> {
        let arguments = [arguments, &["-n", &self.env.namespace]].concat();
        self.env.cluster.api.helm(&arguments).await
    }

    /// Starts an etcd with authentication, as the `DataStore` `default`.
    pub async fn install_etcd(&self) -> Result<()> {
        let values = format!("--set=host={},tag={}", self.host.node(), images::TAG);
        self.helm(&["install", ETCD_RELEASE, &etcd_chart(), &values])
            .await?;
        self.shell("kubectl wait --for=condition=Ready certificates,pods --all --timeout=2m")
            .await?;
        let namespace = &self.env.namespace;
        let services = self.env.cluster.api.objects::<Service>(namespace);
        let address = services
            .get("kamaji-etcd")
            .await?
            .spec
            .and_then(|spec| spec.cluster_ip);
        let target = Target {
            endpoints: vec![format!("https://{}:2379", address.unwrap_or_default())],
            tls: Some(Tls {
                server_name: format!("kamaji-etcd.{namespace}.svc"),
                ..credentials(self.env, "kamaji-etcd-client-certs").await?
            }),
        };
        standby_workload::revision(&target).await?;
        let mut etcd = target.long_timeout_client().await?;
        etcd.user_add("root", "", Some(UserAddOptions::new().with_no_pwd()))
            .await?;
        etcd.user_grant_role("root", "root").await?;
        etcd.auth_enable().await?;
        Ok(())
    }

    /// Starts the controller. Its default `DataStore` must exist.
    pub async fn install(&self, data_store: &str) -> Result<()> {
        let values = json!({
            "image": {"repository": "kamaji", "tag": images::TAG, "pullPolicy": "Never"},
            "extraArgs": [format!("--migrate-image=kamaji:{}", images::TAG)],
            "nodeSelector": self.node_selector(),
            "resources": {"limits": {"cpu": "2", "memory": "1Gi"}},
            "telemetry": {"disabled": true},
            "etcd": {"deploy": false},
            "datastore": {"enabled": false, "nameOverride": data_store},
        });
        let values = format!("--set-json={values}");
        self.helm(&["install", "kamaji", &self.chart.to_string_lossy(), &values])
            .await?;
        self.shell("kubectl rollout status deployment/kamaji --timeout=3m")
            .await?;

        // This is the work of cert-manager's CA injector, which does not run here.
        let ca = credentials(self.env, "kamaji-webhook-server-cert")
            .await?
            .authority;
        for kind in ["mutating", "validating"] {
            let object = format!("{kind}webhookconfiguration/kamaji-{kind}-webhook-configuration");
            let found = self.shell(&format!("kubectl get {object} -o json")).await?;
            let mut found: Value = serde_json::from_str(&found)?;
            for webhook in found["webhooks"].as_array_mut().into_iter().flatten() {
                webhook["clientConfig"]["caBundle"] = STANDARD.encode(&ca).into();
            }
            self.shell(&format!("kubectl replace -f - <<'END'\n{found}\nEND"))
                .await?;
        }
        Ok(())
    }

    fn node_selector(&self) -> Value {
        json!({"kubernetes.io/hostname": self.host.node()})
    }

    /// Creates a tenant whose pods have `labels`, and waits until it is ready.
    pub async fn create_tenant(
        &self,
        name: &str,
        data_store: &str,
        labels: &Value,
    ) -> Result<Kubernetes> {
        let loader = json!([{"name": "loader", "mountPath": LOADER}]);
        let tenant = json!({
            "apiVersion": "kamaji.clastix.io/v1alpha1",
            "kind": "TenantControlPlane",
            "metadata": {"name": name, "namespace": self.env.namespace},
            "spec": {
                "dataStore": data_store,
                "controlPlane": {
                    "deployment": {
                        "replicas": 1,
                        "nodeSelector": self.node_selector(),
                        "podAdditionalMetadata": {"labels": labels},
                        "additionalVolumes": [{"name": "loader", "hostPath": {"path": LOADER}}],
                        "additionalVolumeMounts":
                            {"apiServer": loader, "controllerManager": loader, "scheduler": loader},
                    },
                    "service": {"serviceType": "ClusterIP"},
                },
                "kubernetes": {"version": VERSION, "kubelet": {"cgroupfs": "systemd"}},
                "networkProfile": {"port": 6443},
            },
        });
        let api = &self.env.cluster.api;
        poll_until("Kamaji's webhook", API_READY_TIMEOUT, async || {
            let applied = api.apply_text(&tenant.to_string()).await;
            applied.map_err(|error| error.to_string())
        })
        .await?;
        self.wait_for_tenant(name, data_store).await?;
        self.connect(name).await
    }

    /// Waits until Kamaji reports a tenant as ready on `data_store`.
    pub async fn wait_for_tenant(&self, name: &str, data_store: &str) -> Result<()> {
        let wait = |path: &str, value: &str| {
            format!(
                "kubectl wait tcp/{name} --timeout=4m --for='jsonpath={{.status.{path}}}={value}'"
            )
        };
        self.shell(&wait("storage.dataStoreName", data_store))
            .await?;
        self.shell(&wait("kubernetesResources.version.status", "Ready"))
            .await
            .map(drop)
    }

    /// The administrator's client of a tenant.
    async fn connect(&self, name: &str) -> Result<Kubernetes> {
        let cluster = &self.env.cluster;
        let secrets = cluster.api.objects::<Secret>(&self.env.namespace);
        let data = secrets.get(&format!("{name}-admin-kubeconfig")).await?.data;
        let config = data.and_then(|mut data| data.remove("admin.conf"));
        let config =
            config.ok_or_else(|| Error::Unexpected(format!("{name} has no kubeconfig")))?;
        let file = cluster
            .layout
            .directory()
            .join(format!("{name}.kubeconfig"));
        std::fs::write(&file, config.0)?;
        let tenant = Kubernetes::connect(file, &cluster.programs).await?;
        expect_served(&tenant, "kubectl get --raw /readyz").await?;
        Ok(tenant)
    }
}

/// Repeats a script until a tenant's API server accepts it, and returns its output.
pub async fn expect_served(tenant: &Kubernetes, script: &str) -> Result<String> {
    poll_until(script, API_READY_TIMEOUT * 2, async || {
        let output = tenant.shell("default", script).await;
        output.map_err(|error| error.to_string())
    })
    .await
}
