//! A control plane without hosts, for benchmarks and tests that simulate hosts and pods. It runs
//! only etcd and the API server, so no controller or scheduler interferes.

use std::path::PathBuf;

use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::ResourceExt;
use kube::api::{Api, ListParams, PostParams};
use serde_json::json;

use super::control_plane::Program;
use super::layout::Layout;
use super::{api_ready, network, pki, remove};
use crate::error::{Error, Result};
use crate::kubernetes::Kubernetes;
use crate::operator::{OPERATOR_NAMESPACE, RELEASE};
use crate::paths::repository;
use crate::programs::{self, Programs};
use crate::progress::Progress;

/// The lifetime of a service account token, in seconds.
const TOKEN_SECONDS: i64 = 24 * 60 * 60;
/// Logs request metadata without bodies, and omits the `RequestReceived` stage.
const AUDIT_POLICY: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\n\
    omitStages: [RequestReceived]\nomitManagedFields: true\nrules:\n- level: Metadata\n";

/// A running control plane.
pub struct ControlPlane {
    /// Its names, addresses and directories.
    pub layout: Layout,
    /// The locations of its programs.
    pub programs: Programs,
    /// Its API server.
    pub api: Kubernetes,
}

impl ControlPlane {
    /// Starts the control plane of cluster `number`, after removing any leftovers of an earlier
    /// run.
    pub async fn up(number: u8, progress: &Progress) -> Result<Self> {
        let programs = Box::pin(programs::for_cluster(progress)).await?;
        let layout = Layout::new(number);
        let step = progress.step("starting etcd and an API server");
        remove(layout).await?;
        let control = layout.control();
        std::fs::create_dir_all(&control).map_err(Error::file("create", &control))?;
        pki::create(layout)?;
        network::create_standalone(layout).await?;
        let policy = control.join("audit-policy.yaml");
        std::fs::write(&policy, AUDIT_POLICY).map_err(Error::file("write", &policy))?;
        Program::Etcd.start(layout, &programs)?;
        let audit = [
            format!("--audit-policy-file={}", policy.display()),
            format!("--audit-log-path={}", audit_log(layout).display()),
            // The log is read by offset, so it must not be rotated. Kubernetes 1.34 takes a size of
            // 0 to mean 100 MB.
            "--audit-log-maxsize=1000000".to_owned(),
        ];
        Program::ApiServer.start_with(layout, &programs, &audit)?;
        let api = api_ready(layout, &programs).await?;
        step.done();
        Ok(Self {
            layout,
            programs,
            api,
        })
    }

    /// Stops and removes the control plane.
    pub async fn down(self) -> Result<()> {
        remove(self.layout).await
    }

    /// Installs the chart for its CRDs and RBAC, and returns the operator's service account. The
    /// chart's Deployment gets no pods, because its controller does not run.
    pub async fn install_chart(&self) -> Result<String> {
        let chart = repository().join("charts/standby");
        let chart = chart.to_string_lossy();
        let arguments = [
            "install",
            RELEASE,
            chart.as_ref(),
            "--namespace",
            OPERATOR_NAMESPACE,
            "--create-namespace",
            "--set",
            "image.repository=standby-operator,nodeImage.repository=standby-node",
        ];
        self.api.helm(&arguments).await?;
        let established = "--for=condition=Established";
        let all = ["wait", established, "crd", "--all", "--timeout=60s"];
        self.api.kubectl(&all).await?;
        let accounts: Api<ServiceAccount> = self.api.objects(OPERATOR_NAMESPACE);
        let accounts = accounts.list(&ListParams::default()).await?.items;
        let first = accounts.first().map(ResourceExt::name_any);
        first.ok_or_else(|| Error::Unexpected("the chart created no ServiceAccount".to_owned()))
    }

    /// Starts the two controllers that finish deletions: the garbage collector, and the one that
    /// releases unused PVCs. The garbage collector takes 30 s to notice a CRD that is created later.
    pub fn start_deletion_controllers(&self) -> Result<()> {
        let controllers = "--controllers=garbage-collector-controller,\
                           persistentvolumeclaim-protection-controller";
        let flags = [controllers, "--leader-elect=false"].map(String::from);
        Program::Controllers.start_with(self.layout, &self.programs, &flags)
    }

    /// The path of the API server's audit log.
    pub fn audit_log(&self) -> PathBuf {
        audit_log(self.layout)
    }

    /// Writes a kubeconfig that authenticates as the given service account.
    pub async fn kubeconfig_of(&self, namespace: &str, account: &str) -> Result<PathBuf> {
        let accounts: Api<ServiceAccount> = self.api.objects(namespace);
        let request = TokenRequest {
            spec: Some(TokenRequestSpec {
                expiration_seconds: Some(TOKEN_SECONDS),
                ..TokenRequestSpec::default()
            }),
            ..TokenRequest::default()
        };
        let response = accounts
            .create_token_request(account, &PostParams::default(), &request)
            .await?;
        let token = response.status.and_then(|status| status.token);
        let document = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "alone",
            "clusters": [{"name": "alone", "cluster": {
                "server": self.layout.api_url(),
                "certificate-authority": self.layout.pki().join("ca-kube.crt"),
            }}],
            "users": [{"name": account, "user": {"token": token}}],
            "contexts": [{"name": "alone", "context": {"cluster": "alone", "user": account}}],
        });
        let file = self.layout.pki().join(format!("{account}.kubeconfig"));
        std::fs::write(&file, serde_yaml::to_string(&document)?)
            .map_err(Error::file("write", &file))?;
        Ok(file)
    }
}

fn audit_log(layout: Layout) -> PathBuf {
    layout.control().join("audit.log")
}
