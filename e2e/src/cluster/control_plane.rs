//! etcd, the API server, the controller manager and the scheduler, as processes on the test
//! machine. Each can be stopped and started separately, and none is restarted automatically.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use standby_testkit::EtcdUrls;

use super::cgroup;
use super::host::Host;
use super::layout::{API_PORT, Ipv6Layout, Layout};
use super::pid_file::PidFile;
use super::process::Daemon;
use crate::command::poll_until;
use crate::error::Result;
use crate::limits::GONE_TIMEOUT;
use crate::programs::Programs;

/// One program of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The etcd that backs the API server.
    Etcd,
    /// The API server.
    ApiServer,
    /// The controller manager.
    Controllers,
    /// The scheduler.
    Scheduler,
}

/// All programs, in start order.
pub const ALL: [Program; 4] = [
    Program::Etcd,
    Program::ApiServer,
    Program::Controllers,
    Program::Scheduler,
];

/// The grace period between SIGTERM and SIGKILL.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Turns on `MutatingAdmissionPolicy` where it is still in beta.
const BETA_MUTATING_POLICIES: [&str; 2] = [
    "--feature-gates=MutatingAdmissionPolicy=true",
    "--runtime-config=admissionregistration.k8s.io/v1beta1=true",
];

impl Program {
    /// The name of the binary.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::Controllers => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
        }
    }

    fn arguments(self, layout: Layout) -> Vec<String> {
        match self {
            Self::Etcd => etcd(layout),
            Self::ApiServer => api_server(layout),
            Self::Controllers => controllers(layout),
            Self::Scheduler => scheduler(layout),
        }
    }

    fn pid_file(self, layout: Layout) -> PidFile {
        PidFile(layout.control().join(format!("{}.pid", self.name())))
    }

    /// The path of the log file.
    pub fn log(self, layout: Layout) -> PathBuf {
        layout.control().join(format!("{}.log", self.name()))
    }

    /// The PID, if the program is running.
    pub fn process(self, layout: Layout) -> Option<i32> {
        self.pid_file(layout).running()
    }

    /// Starts the program unless it is running.
    pub fn start(self, layout: Layout, programs: &Programs) -> Result<()> {
        self.start_with(layout, programs, &[])
    }

    /// Starts the program with other or additional flags unless it is running.
    pub fn start_with(self, layout: Layout, programs: &Programs, more: &[String]) -> Result<()> {
        if self.process(layout).is_some() {
            return Ok(());
        }
        let daemon = Daemon {
            log: self.log(layout),
            cgroup: layout.control_cgroup(),
        };
        let program = programs.path(self.name());
        let process = daemon.start(&program, &self.arguments_with(layout, &program, more))?;
        self.pid_file(layout).write(process)
    }

    /// Like [`Program::start_with`], on a host. The program dies when the host loses power.
    pub(super) fn start_on(self, host: Host, programs: &Programs, more: &[String]) -> Result<()> {
        let daemon = Daemon {
            log: host.logs().join(format!("{}.log", self.name())),
            cgroup: format!("{}/host", host.node()),
        };
        let program = programs.path(self.name());
        let mut arguments = vec![
            format!("--net=/run/netns/{}", host.node()),
            programs.text(self.name()),
        ];
        arguments.extend(self.arguments_with(host.layout, &program, more));
        daemon
            .start(Path::new("/usr/bin/nsenter"), &arguments)
            .map(drop)
    }

    /// The usual flags, of which `more` replaces those with the same name.
    fn arguments_with(self, layout: Layout, program: &Path, more: &[String]) -> Vec<String> {
        let name = |flag: &String| flag.split('=').next().map(str::to_owned);
        let mut arguments = self.arguments(layout);
        arguments.retain(|usual| !more.iter().any(|flag| name(flag) == name(usual)));
        arguments.extend_from_slice(more);
        if self == Self::ApiServer && has_beta_mutating_policies(program) {
            arguments.extend(BETA_MUTATING_POLICIES.map(String::from));
        }
        arguments
    }

    /// Kills the program with SIGKILL and waits for it to exit.
    pub async fn kill(self, layout: Layout) -> Result<()> {
        self.end(layout, Signal::KILL, GONE_TIMEOUT).await
    }

    /// Stops the program with SIGTERM, then with SIGKILL after a grace period.
    pub async fn stop(self, layout: Layout) -> Result<()> {
        match self.end(layout, Signal::TERM, STOP_GRACE).await {
            Ok(()) => Ok(()),
            Err(_) => self.kill(layout).await,
        }
    }

    async fn end(self, layout: Layout, signal: Signal, limit: Duration) -> Result<()> {
        if let Some(process) = self.process(layout) {
            cgroup::signal(process, signal);
        }
        poll_until(
            &format!("{} to exit", self.name()),
            limit,
            async || match self.process(layout) {
                None => Ok(()),
                Some(process) => Err(format!("process {process} is still running")),
            },
        )
        .await
    }
}

fn has_beta_mutating_policies(api_server: &Path) -> bool {
    let output = std::process::Command::new(api_server)
        .arg("--version")
        .output();
    output.is_ok_and(|output| {
        let version = String::from_utf8_lossy(&output.stdout);
        version.contains("v1.34.") || version.contains("v1.35.")
    })
}

fn pki(layout: Layout, file: &str) -> String {
    layout.pki().join(file).to_string_lossy().into_owned()
}

fn etcd(layout: Layout) -> Vec<String> {
    let cluster = [EtcdUrls::at("control", &layout.control_address(), "http")];
    let mut flags = cluster[0].flags(&cluster);
    flags.extend([
        format!("--data-dir={}", layout.control().join("etcd").display()),
        format!("--cert-file={}", pki(layout, "etcd.crt")),
        format!("--key-file={}", pki(layout, "etcd.key")),
        format!("--trusted-ca-file={}", pki(layout, "ca-etcd.crt")),
        "--client-cert-auth".into(),
        // This etcd's durability is not under test, and it shares a disk with the nodes that are.
        "--unsafe-no-fsync".into(),
    ]);
    flags
}

fn api_server(layout: Layout) -> Vec<String> {
    let address = layout.control_address();
    let mut services = vec![layout.service_subnet()];
    services.extend(layout.ipv6().map(Ipv6Layout::service_subnet));
    vec![
        format!("--advertise-address={address}"),
        format!("--bind-address={address}"),
        format!("--secure-port={API_PORT}"),
        format!("--etcd-servers={}", layout.etcd_url()),
        format!("--etcd-cafile={}", pki(layout, "ca-etcd.crt")),
        format!("--etcd-certfile={}", pki(layout, "etcd-client.crt")),
        format!("--etcd-keyfile={}", pki(layout, "etcd-client.key")),
        format!("--client-ca-file={}", pki(layout, "ca-kube.crt")),
        format!("--tls-cert-file={}", pki(layout, "apiserver.crt")),
        format!("--tls-private-key-file={}", pki(layout, "apiserver.key")),
        format!(
            "--kubelet-client-certificate={}",
            pki(layout, "kubelet-client.crt")
        ),
        format!("--kubelet-client-key={}", pki(layout, "kubelet-client.key")),
        format!(
            "--kubelet-certificate-authority={}",
            pki(layout, "ca-kube.crt")
        ),
        "--kubelet-preferred-address-types=InternalIP".into(),
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local".into(),
        format!("--service-account-key-file={}", pki(layout, "accounts.pub")),
        format!(
            "--service-account-signing-key-file={}",
            pki(layout, "accounts.key")
        ),
        format!("--service-cluster-ip-range={}", services.join(",")),
        format!(
            "--requestheader-client-ca-file={}",
            pki(layout, "ca-front.crt")
        ),
        "--requestheader-allowed-names=front-proxy-client".into(),
        "--requestheader-extra-headers-prefix=X-Remote-Extra-".into(),
        "--requestheader-group-headers=X-Remote-Group".into(),
        "--requestheader-username-headers=X-Remote-User".into(),
        format!(
            "--proxy-client-cert-file={}",
            pki(layout, "front-client.crt")
        ),
        format!(
            "--proxy-client-key-file={}",
            pki(layout, "front-client.key")
        ),
        "--authorization-mode=Node,RBAC".into(),
        "--enable-admission-plugins=NodeRestriction,OwnerReferencesPermissionEnforcement".into(),
        format!("--cert-dir={}", layout.control().join("certs").display()),
    ]
}

fn controllers(layout: Layout) -> Vec<String> {
    let kubeconfig = pki(layout, "kube-controller-manager.kubeconfig");
    vec![
        format!("--kubeconfig={kubeconfig}"),
        format!("--authentication-kubeconfig={kubeconfig}"),
        format!("--authorization-kubeconfig={kubeconfig}"),
        format!("--bind-address={}", layout.control_address()),
        "--use-service-account-credentials".into(),
        format!("--root-ca-file={}", pki(layout, "ca-kube.crt")),
        format!(
            "--service-account-private-key-file={}",
            pki(layout, "accounts.key")
        ),
        "--allocate-node-cidrs=false".into(),
        "--controllers=*,-certificatesigningrequest-signing-controller,\
         -certificatesigningrequest-approving-controller"
            .into(),
        // At the default of 20 QPS, starting the controllers alone takes 5 s.
        "--kube-api-qps=1000".into(),
        "--kube-api-burst=2000".into(),
        format!("--cert-dir={}", layout.control().join("certs").display()),
    ]
}

fn scheduler(layout: Layout) -> Vec<String> {
    let kubeconfig = pki(layout, "kube-scheduler.kubeconfig");
    vec![
        format!("--kubeconfig={kubeconfig}"),
        format!("--authentication-kubeconfig={kubeconfig}"),
        format!("--authorization-kubeconfig={kubeconfig}"),
        format!("--bind-address={}", layout.control_address()),
        format!("--cert-dir={}", layout.control().join("certs").display()),
    ]
}
