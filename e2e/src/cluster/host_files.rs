//! Generates a host's configuration files and init script. They are written once and reused after a
//! power cycle.

use serde_json::{Value, json};

use super::cgroup;
use super::data_plane::DataPlane;
use super::host::Host;
use super::network::POD_BRIDGE;
use crate::error::{Error, Result};
use crate::paths::repository;
use crate::programs::Programs;

/// The sandbox image.
pub const PAUSE_IMAGE: &str = "docker.io/local/pause:1";

/// The netfilter queue in which new connections wait for the verdict of the `NetworkPolicies`.
const POLICY_QUEUE: u16 = 100;

const CNI_FILE: &str = "cni/10-bridge.conflist";

/// Writes all files of a host.
pub fn write(host: Host, programs: &Programs) -> Result<()> {
    let directory = host.directory();
    for sub in [
        "cni",
        "volumes",
        "logs",
        "pod-logs",
        "plugins",
        "kubelet/pki",
    ] {
        let path = directory.join(sub);
        std::fs::create_dir_all(&path).map_err(Error::file("create", path))?;
    }
    let data_plane = DataPlane::selected()?;
    let mut files = vec![
        ("containerd.toml", containerd(host, programs, &data_plane)),
        ("kubelet.json", pretty(&kubelet(host))),
        ("init", init(host, programs, &data_plane)),
    ];
    if let DataPlane::KubeProxy(mode) = data_plane {
        files.push((CNI_FILE, pretty(&cni(host, true))));
        files.push(("kube-proxy.json", pretty(&kube_proxy(host, mode))));
    }
    for (name, text) in files {
        let path = directory.join(name);
        std::fs::write(&path, text).map_err(Error::file("write", path))?;
    }
    Ok(())
}

/// Makes a dual-stack host give new pods only an IPv6 address. containerd reloads the file after a
/// write, but not after a rename.
pub fn drop_pod_ipv4(host: Host) -> Result<()> {
    let path = host.directory().join(CNI_FILE);
    std::fs::write(&path, pretty(&cni(host, false))).map_err(Error::file("write", &path))
}

/// The configuration of the switch's kube-proxy, which gives the test machine access to Services.
pub fn switch_proxy(host: Host) -> String {
    pretty(&kube_proxy(host, "nftables"))
}

fn pretty(value: &Value) -> String {
    serde_json::to_string_pretty(value).expect("a JSON value is serializable")
}

/// Version 2 of the format, which both containerd 1.6 and 2 read.
fn containerd(host: Host, programs: &Programs, data_plane: &DataPlane) -> String {
    let directory = host.directory();
    let directory = directory.display();
    let socket = host.socket();
    let runc = programs.text("runc");
    let bin = match data_plane {
        DataPlane::KubeProxy(_) => programs.directory_of("bridge").display().to_string(),
        DataPlane::Cilium(built) => built.join("bin").display().to_string(),
    };
    format!(
        r#"version = 2
root = "{directory}/containerd"
state = "/run/containerd"
disabled_plugins = [
  "io.containerd.nri.v1.nri", "io.containerd.snapshotter.v1.blockfile",
  "io.containerd.snapshotter.v1.erofs", "io.containerd.differ.v1.erofs",
  "io.containerd.tracing.processor.v1.otlp",
  "io.containerd.image-verifier.v1.bindir",
]

[grpc]
  address = "{socket}"

[ttrpc]
  address = "{socket}.ttrpc"

[plugins."io.containerd.internal.v1.opt"]
  path = "{directory}/opt"

[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE_IMAGE}"
  restrict_oom_score_adj = true
  netns_mounts_under_state_dir = true
  enable_selinux = false
  # The hosts would load a profile into the test machine's kernel.
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
    default_runtime_name = "runc"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
      [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
        BinaryName = "{runc}"
        SystemdCgroup = false
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{bin}"
    conf_dir = "{directory}/cni"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{directory}/registries"
"#
    )
}

fn cni(host: Host, with_ipv4: bool) -> Value {
    let ipv4 = with_ipv4.then(|| (host.layout.pod_subnet(host.name), "0.0.0.0/0"));
    let ipv6 = host
        .layout
        .ipv6()
        .map(|ipv6| (ipv6.pod_subnet(host.name), "::/0"));
    let (ranges, routes): (Vec<Value>, Vec<Value>) = ipv4
        .into_iter()
        .chain(ipv6)
        .map(|(subnet, all)| (json!([{"subnet": subnet}]), json!({"dst": all})))
        .unzip();
    json!({
        "cniVersion": "1.0.0",
        "name": "pods",
        "plugins": [{
            "type": "bridge",
            "bridge": POD_BRIDGE,
            "isGateway": true,
            "hairpinMode": true,
            "ipMasq": false,
            "ipam": {
                "type": "host-local",
                "dataDir": "/run/cni-ipam",
                "ranges": ranges,
                "routes": routes,
            },
        }],
    })
}

fn kubelet(host: Host) -> Value {
    let directory = host.directory();
    let directory = directory.display();
    let pki = host.layout.pki();
    let pki = pki.display();
    let node = host.node();
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": {"enabled": false},
            "webhook": {"enabled": true},
            "x509": {"clientCAFile": format!("{pki}/ca-kube.crt")},
        },
        "authorization": {"mode": "Webhook"},
        "tlsCertFile": format!("{pki}/{node}.crt"),
        "tlsPrivateKeyFile": format!("{pki}/{node}.key"),
        "address": host.layout.host_addresses(host.name)[0],
        "readOnlyPort": 0,
        "healthzBindAddress": "127.0.0.1",
        "clusterDNS": [host.layout.dns_address()],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "containerRuntimeEndpoint": format!("unix://{}", host.socket()),
        "cgroupDriver": "cgroupfs",
        "cgroupsPerQOS": true,
        "cgroupRoot": format!("/{node}"),
        "enforceNodeAllocatable": ["pods"],
        "failCgroupV1": false,
        "failSwapOn": false,
        "podLogsDir": format!("{directory}/pod-logs"),
        "volumePluginDir": format!("{directory}/plugins"),
        "makeIPTablesUtilChains": false,
        "protectKernelDefaults": false,
        // The hosts share one disk, and evicted images could not be pulled again.
        "evictionHard": {
            "memory.available": "1Mi",
            "nodefs.available": "0%",
            "nodefs.inodesFree": "0%",
            "imagefs.available": "0%",
            "imagefs.inodesFree": "0%",
        },
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
        // Tests kill the same process repeatedly and must not wait minutes for its restart.
        "crashLoopBackOff": {"maxContainerRestartPeriod": "1s"},
        "featureGates": {"KubeletCrashLoopBackOffMax": true},
        "nodeStatusUpdateFrequency": "1s",
        "registerNode": true,
    })
}

fn kube_proxy(host: Host, mode: &str) -> Value {
    json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": mode,
        "hostnameOverride": host.node(),
        "clientConnection": {
            "kubeconfig": host.layout.pki().join("kube-proxy.kubeconfig"),
        },
        "detectLocalMode": "BridgeInterface",
        "detectLocal": {"bridgeInterface": POD_BRIDGE},
        // These sysctls are read-only in a network namespace.
        "conntrack": {
            "maxPerCore": 0,
            "min": 0,
            "tcpEstablishedTimeout": "0s",
            "tcpCloseWaitTimeout": "0s",
        },
    })
}

/// Commands that queue every new connection from or to a pod, except those of the host itself.
/// kube-network-policies would use the `queue` statement of nftables, which some kernels lack.
fn policy_rules(host: Host) -> String {
    let ipv6 = host
        .layout
        .ipv6()
        .map(|ipv6| ("ip6tables", ipv6.control_address()));
    let families = [("iptables", host.layout.control_address())]
        .into_iter()
        .chain(ipv6);
    // The test machine stands in for a Prometheus pod, which the policies admit to the metrics.
    let rules = families.map(|(tool, machine)| format!(
        "{tool} -w -F FORWARD\n\
         {tool} -w -A FORWARD -s {machine} -p tcp -m multiport --dports 2382,8080 -j ACCEPT\n\
         {tool} -w -A FORWARD -m conntrack --ctstate NEW -j NFQUEUE --queue-num {POLICY_QUEUE} || exit 1"
    ));
    // Simulated pods have no host that would share the work of admitting their connections.
    let simulated = host.layout.simulated_subnet();
    let exempt = format!("iptables -w -I FORWARD -d {simulated} -j ACCEPT");
    rules.chain([exempt]).collect::<Vec<_>>().join("\n")
}

/// The host's init script. It waits for the file `go` before it starts anything that needs the API
/// server, because a kubelet that cannot reach it backs off. After a power cycle the file already
/// exists.
fn init(host: Host, programs: &Programs, data_plane: &DataPlane) -> String {
    let directory = host.directory();
    let directory = directory.display();
    let node = host.node();
    let pki = host.layout.pki();
    let pki = pki.display();
    let zone = host.name;
    let address = host.layout.host_addresses(host.name).join(",");
    let path = [
        programs.directory_of("containerd").display().to_string(),
        programs.directory_of("runc").display().to_string(),
        "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned(),
    ]
    .join(":");
    let path = quoted(&path);
    let program = |name| quoted(&programs.text(name));
    let containerd = program("containerd");
    let kubelet = program("kubelet");
    let kube_proxy = program("kube-proxy");
    let provisioner = program("provisioner");
    let netpol = program("netpol");
    let (policy_rules, start_data_plane) = match data_plane {
        DataPlane::KubeProxy(_) => (
            policy_rules(host),
            format!(
                "{kube_proxy} --config={directory}/kube-proxy.json >> {directory}/logs/kube-proxy.log 2>&1 &\n\
                 {netpol} --kubeconfig={pki}/netpol.kubeconfig --queue={POLICY_QUEUE} >> {directory}/logs/netpol.log 2>&1 &"
            ),
        ),
        DataPlane::Cilium(built) => {
            let words = [
                repository().join("e2e/cilium/agent.sh"),
                built.clone(),
                host.directory(),
                cgroup::v2_directory(&node),
                programs.directory_of("bridge").join("loopback"),
            ];
            let command = words.map(|word| quoted(&word.to_string_lossy())).join(" ");
            let pods = host.layout.pod_subnet(host.name);
            (
                String::new(),
                format!("bash {command} {pods} >> {directory}/logs/cilium.log 2>&1 &"),
            )
        }
    };
    format!(
        r#"export PATH={path}
hostname {node}
mount --make-rshared /
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs tmpfs /var/lib/cni
mount -t tmpfs tmpfs /var/log/containers
mkdir -p /run/lock
{policy_rules}
rm -f {directory}/containerd.sock {directory}/containerd.sock.ttrpc
for image in {directory}/volumes/*.img; do
  [ -e "$image" ] || continue
  mkdir -p "${{image%.img}}"
  mount -o loop "$image" "${{image%.img}}"
done
{containerd} --config {directory}/containerd.toml >> {directory}/logs/containerd.log 2>&1 &
(
  until [ -e {directory}/go ]; do sleep 0.05; done
  {start_data_plane}
  {provisioner} --kubeconfig={pki}/provisioner.kubeconfig --host={node} \
    --folder={directory}/volumes >> {directory}/logs/provisioner.log 2>&1 &
  until [ -S {directory}/containerd.sock ]; do sleep 0.05; done
  # The socket exists before containerd serves it, and the kubelet exits if it gets no response.
  while :; do
    {kubelet} --config={directory}/kubelet.json --kubeconfig={pki}/{node}.kubeconfig \
      --root-dir={directory}/kubelet --cert-dir={directory}/kubelet/pki --hostname-override={node} \
      --node-ip={address} --node-labels=topology.kubernetes.io/zone={zone} \
      >> {directory}/logs/kubelet.log 2>&1
    sleep 0.5
  done
) &
sleep infinity &
# PID 1 adopts every orphan on the host and must reap it.
while :; do wait; done
"#
    )
}

/// `text` as one word of a shell script.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
