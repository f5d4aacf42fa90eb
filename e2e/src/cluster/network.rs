//! The network of a local cluster: a bridge in its own namespace (the switch), with a veth pair to
//! each host, to the ZEO clients and to the test machine. It has no external connectivity.

use tokio::process::Command;

use super::layout::{HOSTS, HostName, Ipv6Layout, Layout};
use crate::command::{line, poll_until, run, run_unchecked};
use crate::error::Result;
use crate::limits::COMMAND_TIMEOUT;

/// The pod bridge on each host, created by the CNI plugin.
pub const POD_BRIDGE: &str = "cni0";

/// The TCP settings of a pod with ZEO clients, which have no timeouts of their own: a silent peer
/// times out after about 3 s, and a connection attempt after about 7 s.
pub const CLIENT_SYSCTLS: [&str; 2] = ["net.ipv4.tcp_retries2=3", "net.ipv4.tcp_syn_retries=1"];

/// Creates the switch, the hosts' namespaces, and all links and routes.
pub async fn create(layout: Layout) -> Result<()> {
    let switch = layout.switch();
    line(&format!("ip netns add {switch}")).await?;
    line(&format!("ip -n {switch} link set lo up")).await?;
    line(&format!("ip -n {switch} link add br0 type bridge")).await?;
    line(&format!(
        "ip -n {switch} addr add {}/24 dev br0",
        layout.switch_address()
    ))
    .await?;
    line(&format!("ip -n {switch} link set br0 up")).await?;
    sysctl(&switch, &["net.ipv4.ip_forward=1"]).await?;
    // The switch's kube-proxy must see only routed traffic; bridged traffic between hosts is for
    // theirs. Fails harmlessly if the kernel has no bridge netfilter.
    let _ = sysctl(&switch, &["net.bridge.bridge-nf-call-iptables=0"]).await;

    let root = layout.root_link();
    line(&format!(
        "ip link add {root} type veth peer name root netns {switch}"
    ))
    .await?;
    line(&format!("ip -n {switch} link set root master br0 up")).await?;
    line(&format!(
        "ip addr add {}/24 dev {root}",
        layout.control_address()
    ))
    .await?;
    line(&format!("ip link set {root} up")).await?;
    for host in HOSTS {
        create_host(layout, host).await?;
    }
    let services = layout.service_subnet();
    line(&format!(
        "ip route add {services} via {}",
        layout.switch_address()
    ))
    .await?;
    for host in HOSTS {
        let pods = layout.pod_subnet(host);
        let via = layout.host_address(host);
        line(&format!("ip route add {pods} via {via}")).await?;
        line(&format!("ip -n {switch} route add {pods} via {via}")).await?;
    }
    let clients = layout.clients();
    attach(layout, &clients, "clients", &layout.clients_address()).await?;
    routes(layout, &clients, None).await?;
    if let Some(ipv6) = layout.ipv6() {
        add_ipv6(layout, ipv6).await?;
    }
    sysctl(&clients, &CLIENT_SYSCTLS).await
}

/// Gives the test machine, the switch and the hosts IPv6 addresses and routes.
async fn add_ipv6(layout: Layout, ipv6: Ipv6Layout) -> Result<()> {
    const FORWARD: &str = "net.ipv6.conf.all.forwarding=1";
    let switch = layout.switch();
    let mut members = vec![
        (
            "ip".to_owned(),
            layout.root_link(),
            ipv6.control_address(),
            None,
        ),
        (
            format!("ip -n {switch}"),
            "br0".to_owned(),
            ipv6.switch_address(),
            None,
        ),
    ];
    sysctl(&switch, &[FORWARD]).await?;
    let _ = sysctl(&switch, &["net.bridge.bridge-nf-call-ip6tables=0"]).await;
    for host in HOSTS {
        let name = layout.node_name(host);
        sysctl(&name, &[FORWARD]).await?;
        let _ = sysctl(&name, &["net.bridge.bridge-nf-call-ip6tables=1"]).await;
        let address = ipv6.host_address(host);
        members.push((
            format!("ip -n {name}"),
            "eth0".to_owned(),
            address,
            Some(host),
        ));
    }
    let services = ipv6.service_subnet();
    let gateway = ipv6.switch_address();
    for (ip, device, address, own) in members {
        line(&format!("{ip} addr add {address}/64 dev {device} nodad")).await?;
        if address != gateway {
            line(&format!("{ip} route add {services} via {gateway}")).await?;
        }
        for host in HOSTS.into_iter().filter(|host| Some(*host) != own) {
            let pods = ipv6.pod_subnet(host);
            let via = ipv6.host_address(host);
            line(&format!("{ip} route add {pods} via {via}")).await?;
        }
    }
    Ok(())
}

/// Creates the network of a control plane without hosts. Its address and those of the simulated
/// pods are local to the test machine, and are all removed with one link.
pub async fn create_standalone(layout: Layout) -> Result<()> {
    let root = layout.root_link();
    line(&format!("ip link add {root} type bridge")).await?;
    line(&format!(
        "ip addr add {}/24 dev {root}",
        layout.control_address()
    ))
    .await?;
    line(&format!("ip link set {root} up")).await?;
    add_simulated_pods(layout).await
}

/// Makes the addresses of the simulated pods local to the test machine.
pub async fn add_simulated_pods(layout: Layout) -> Result<()> {
    let root = layout.root_link();
    let pods = layout.simulated_subnet();
    line(&format!("ip route add local {pods} dev {root}"))
        .await
        .map(drop)
}

/// Connects the hosts and pods of two clusters through a router, which is removed with `remote`.
/// Its `eth0` faces `home`. A host loses its route when its link goes down.
pub async fn connect(home: Layout, remote: Layout) -> Result<()> {
    let router = remote.router();
    line(&format!("ip netns add {router}")).await?;
    sysctl(&router, &["net.ipv4.ip_forward=1"]).await?;
    for (device, near, far) in [("eth0", home, remote), ("eth1", remote, home)] {
        let gateway = near.router_address();
        plug_in(near, (&router, device), "router", &gateway).await?;
        for host in HOSTS {
            let pods = near.pod_subnet(host);
            let via = near.host_address(host);
            line(&format!("ip -n {router} route add {pods} via {via}")).await?;
            let name = near.node_name(host);
            let far = far.whole_subnet();
            line(&format!("ip -n {name} route replace {far} via {gateway}")).await?;
            // An earlier router had another MAC address.
            line(&format!("ip -n {name} neigh flush to {gateway}")).await?;
        }
    }
    Ok(())
}

/// Creates the namespace `name` and connects it to a port of the switch.
async fn attach(layout: Layout, name: &str, port: &str, address: &str) -> Result<()> {
    line(&format!("ip netns add {name}")).await?;
    line(&format!("ip -n {name} link set lo up")).await?;
    plug_in(layout, (name, "eth0"), port, address).await
}

/// Adds a device to a namespace and connects it to a port of the switch.
async fn plug_in(
    layout: Layout,
    (name, device): (&str, &str),
    port: &str,
    address: &str,
) -> Result<()> {
    let switch = layout.switch();
    line(&format!(
        "ip -n {name} link add {device} type veth peer name {port} netns {switch}"
    ))
    .await?;
    line(&format!("ip -n {switch} link set {port} master br0 up")).await?;
    line(&format!("ip -n {name} addr add {address}/24 dev {device}")).await?;
    line(&format!("ip -n {name} link set {device} up")).await?;
    Ok(())
}

async fn create_host(layout: Layout, host: HostName) -> Result<()> {
    let name = layout.node_name(host);
    attach(
        layout,
        &name,
        &layout.port(host),
        &layout.host_address(host),
    )
    .await?;
    routes(layout, &name, Some(host)).await?;
    sysctl(&name, &["net.ipv4.ip_forward=1"]).await?;
    // Otherwise replies from a pod on the same host cross the bridge without NAT.
    let _ = sysctl(&name, &["net.bridge.bridge-nf-call-iptables=1"]).await;
    Ok(())
}

/// Adds the routes to Services, to simulated pods, and to the pods of all hosts but `own`. They are
/// lost when the link goes down, so this runs whenever it comes up.
async fn routes(layout: Layout, name: &str, own: Option<HostName>) -> Result<()> {
    // A connection to a Service IP needs a route before kube-proxy can translate it.
    let services = layout.service_subnet();
    line(&format!(
        "ip -n {name} route replace {services} via {}",
        layout.switch_address()
    ))
    .await?;
    let simulated = layout.simulated_subnet();
    let machine = layout.control_address();
    line(&format!(
        "ip -n {name} route replace {simulated} via {machine}"
    ))
    .await?;
    for other in HOSTS.into_iter().filter(|other| Some(*other) != own) {
        let pods = layout.pod_subnet(other);
        let via = layout.host_address(other);
        line(&format!("ip -n {name} route replace {pods} via {via}")).await?;
    }
    Ok(())
}

async fn sysctl(namespace: &str, settings: &[&str]) -> Result<()> {
    let arguments = [&["netns", "exec", namespace, "sysctl", "-qw"], settings].concat();
    run("ip", &arguments).await.map(drop)
}

/// Brings a host's link up or down, at the switch.
pub async fn set_link(layout: Layout, host: HostName, up: bool) -> Result<()> {
    let state = if up { "up" } else { "down" };
    let switch = layout.switch();
    let port = layout.port(host);
    line(&format!("ip -n {switch} link set {port} {state}")).await?;
    if up {
        routes(layout, &layout.node_name(host), Some(host)).await?;
    }
    Ok(())
}

/// Clears the state that a real kernel loses with power but a namespace keeps: the neighbor cache,
/// the pod bridge and the nftables rules. Stale entries would misroute traffic to new pods.
pub async fn clear_kernel_state(layout: Layout, host: HostName) -> Result<()> {
    let name = layout.node_name(host);
    line(&format!("ip -n {name} neigh flush all")).await?;
    line(&format!("ip netns exec {name} nft flush ruleset")).await?;
    let links = line(&format!("ip -n {name} -br link show type bridge")).await?;
    if links.contains(POD_BRIDGE) {
        line(&format!("ip -n {name} link delete {POD_BRIDGE}")).await?;
    }
    Ok(())
}

/// Makes the switch forget unanswered connection attempts. It tracks each for two minutes, and sends
/// a new connection from the same source port to the same pod, whatever the Service says by then.
pub async fn forget_unanswered_connections(layout: Layout) -> Result<()> {
    forget_connections(&layout.switch(), &["--proto", "tcp", "--state", "SYN_SENT"]).await
}

/// Deletes the conntrack entries of a network namespace that match the options in `filter`.
pub async fn forget_connections(namespace: &str, filter: &[&str]) -> Result<()> {
    // conntrack gives up if an entry expires while it runs, so it is repeated.
    poll_until("conntrack to delete entries", COMMAND_TIMEOUT, async || {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace, "conntrack", "--delete"]);
        let output = run_unchecked(command.args(filter), COMMAND_TIMEOUT).await;
        let stderr = output.map_err(|error| error.to_string())?.stderr;
        let stderr = String::from_utf8_lossy(&stderr);
        // The exit code is also 1 if there was nothing to delete, so only the message shows success.
        let is_done = stderr.contains("have been deleted");
        is_done.then_some(()).ok_or_else(|| stderr.into_owned())
    })
    .await
}

/// Removes what [`create`] created, even if it did not finish.
pub async fn remove(layout: Layout) -> Result<()> {
    let present = line("ip netns list").await?;
    let names = HOSTS.map(|host| layout.node_name(host));
    let others = [layout.clients(), layout.router(), layout.switch()];
    for name in names.into_iter().chain(others) {
        if present
            .lines()
            .any(|line| line.split(' ').next() == Some(&name))
        {
            line(&format!("ip netns delete {name}")).await?;
        }
    }
    // Deleting the switch also removes this end of the veth pair, but only asynchronously.
    let root = layout.root_link();
    if std::path::Path::new("/sys/class/net").join(&root).exists() {
        let _ = line(&format!("ip link delete {root}")).await;
    }
    Ok(())
}
