//! The names, addresses and directories of a local cluster. All derive from its number, so clusters
//! never collide and the leftovers of an interrupted run can be found.

use std::path::PathBuf;

/// The worker hosts, one in each zone.
pub const HOSTS: [HostName; 3] = [HostName('a'), HostName('b'), HostName('c')];

/// The highest cluster number. Cluster C uses the addresses `10.(100+C).0.0/16`.
pub const HIGHEST_NUMBER: u8 = 99;

/// The distance between the numbers of a cluster and of its second one.
const SECOND_OFFSET: u8 = 50;

/// The port of the API server.
pub const API_PORT: u16 = 6443;

/// The number of addresses in a /20.
const SIMULATED_PODS_MAX: u16 = 4_096;

/// The name of a worker host, which is also the name of its zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(pub char);

impl std::fmt::Display for HostName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl HostName {
    /// The host's one-based index.
    fn index(self) -> u8 {
        u8::try_from(u32::from(self.0) - u32::from('a')).expect("hosts are a, b and c") + 1
    }
}

/// The names, addresses and directories of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    number: u8,
    dual_stack: bool,
}

impl Layout {
    /// The layout of cluster `number`.
    ///
    /// # Panics
    /// If the number is above [`HIGHEST_NUMBER`].
    pub fn new(number: u8) -> Self {
        assert!(
            number <= HIGHEST_NUMBER,
            "cluster numbers go from 0 to {HIGHEST_NUMBER}"
        );
        Self {
            number,
            dual_stack: false,
        }
    }

    /// The layout of a second cluster, for a test or benchmark that needs two.
    #[must_use]
    pub fn second(self) -> Self {
        Self::new((self.number + SECOND_OFFSET) % (HIGHEST_NUMBER + 1))
    }

    /// The same layout with IPv6 too. Hosts and pods have it first, and Services second.
    #[must_use]
    pub fn with_ipv6(self) -> Self {
        Self {
            dual_stack: true,
            ..self
        }
    }

    /// The cluster's IPv6 addresses, if it has any.
    pub fn ipv6(self) -> Option<Ipv6Layout> {
        self.dual_stack.then_some(Ipv6Layout(self.number))
    }

    /// All addresses of a host, in the order of its Node.
    pub fn host_addresses(self, host: HostName) -> Vec<String> {
        let ipv6 = self.ipv6().map(|ipv6| ipv6.host_address(host));
        ipv6.into_iter().chain([self.host_address(host)]).collect()
    }

    /// The number of the cluster.
    pub fn number(self) -> u8 {
        self.number
    }

    /// The prefix of the cluster's network namespaces and cgroups.
    pub fn prefix(self) -> String {
        format!("k{}-", self.number)
    }

    /// The directory that holds all of the cluster's state.
    pub fn directory(self) -> PathBuf {
        PathBuf::from(format!("/var/lib/standby-{}", self.number))
    }

    /// The kubeconfig of the administrator.
    pub fn kubeconfig(self) -> PathBuf {
        self.directory().join("kubeconfig")
    }

    /// The directory with symlinks to `kubectl` and other client tools.
    pub fn bin(self) -> PathBuf {
        self.directory().join("bin")
    }

    /// Certificates and keys.
    pub fn pki(self) -> PathBuf {
        self.directory().join("pki")
    }

    /// The directory with the control plane's data, PID files and logs.
    pub fn control(self) -> PathBuf {
        self.directory().join("control")
    }

    /// A host's directory. Kept short, because Unix socket paths are limited to 107 bytes.
    pub fn host_directory(self, host: HostName) -> PathBuf {
        self.directory().join(host.to_string())
    }

    /// A host's Node name, which also names its network namespace and cgroups.
    pub fn node_name(self, host: HostName) -> String {
        format!("k{}-{host}", self.number)
    }

    /// The network namespace of the switch that connects all hosts. It also routes from the test
    /// machine to Service IPs, and is independent of any host.
    pub fn switch(self) -> String {
        format!("k{}-switch", self.number)
    }

    /// The network namespace of ZEO clients. Like a pod's, it has its own TCP settings, but it is
    /// independent of any host.
    pub fn clients(self) -> String {
        format!("k{}-clients", self.number)
    }

    /// The network namespace of the router that connects this cluster to another.
    pub fn router(self) -> String {
        format!("k{}-router", self.number)
    }

    /// The switch's end of a host's veth pair.
    pub fn port(self, host: HostName) -> String {
        format!("port-{host}")
    }

    /// The test machine's end of its veth pair to the switch.
    pub fn root_link(self) -> String {
        format!("vk{}", self.number)
    }

    /// The cgroup of the control plane and of the switch's programs.
    pub fn control_cgroup(self) -> String {
        format!("k{}-control", self.number)
    }

    fn base(self) -> String {
        format!("10.{}", 100 + u16::from(self.number))
    }

    /// The address of the control plane.
    pub fn control_address(self) -> String {
        format!("{}.0.1", self.base())
    }

    /// The switch's own address.
    pub fn switch_address(self) -> String {
        format!("{}.0.10", self.base())
    }

    /// The address of [`Layout::clients`].
    pub fn clients_address(self) -> String {
        format!("{}.0.20", self.base())
    }

    /// The address of a router to another cluster, on this cluster's switch.
    pub fn router_address(self) -> String {
        format!("{}.0.30", self.base())
    }

    /// The address of a host.
    pub fn host_address(self, host: HostName) -> String {
        format!("{}.0.{}", self.base(), 10 + host.index())
    }

    /// The pod CIDR of a host.
    pub fn pod_subnet(self, host: HostName) -> String {
        format!("{}.{}.0/24", self.base(), host.index())
    }

    /// The CIDR of simulated pods.
    pub fn simulated_subnet(self) -> String {
        format!("{}.16.0/20", self.base())
    }

    /// The address of the simulated pod with the given zero-based number, or `None` if the CIDR is
    /// exhausted.
    pub fn simulated_address(self, number: usize) -> Option<std::net::Ipv4Addr> {
        let low = u16::try_from(number)
            .ok()
            .filter(|low| *low < SIMULATED_PODS_MAX)?;
        let [high, low] = low.to_be_bytes();
        Some(std::net::Ipv4Addr::new(
            10,
            100 + self.number,
            16 + high,
            low,
        ))
    }

    /// The Service CIDR.
    pub fn service_subnet(self) -> String {
        format!("{}.128.0/20", self.base())
    }

    /// The address of the API server's Service.
    pub fn api_service_address(self) -> String {
        format!("{}.128.1", self.base())
    }

    /// The address of cluster DNS.
    pub fn dns_address(self) -> String {
        format!("{}.128.10", self.base())
    }

    /// The CIDR that covers all pods and hosts.
    pub fn whole_subnet(self) -> String {
        format!("{}.0.0/16", self.base())
    }

    /// The API server's URL.
    pub fn api_url(self) -> String {
        format!("https://{}:{API_PORT}", self.control_address())
    }

    /// The URL of the control plane's etcd.
    pub fn etcd_url(self) -> String {
        format!("https://{}:2379", self.control_address())
    }

    /// The host with the given Node name.
    pub fn host_of_node(self, node: &str) -> Option<HostName> {
        HOSTS.into_iter().find(|host| self.node_name(*host) == node)
    }
}

/// The IPv6 addresses of a dual-stack cluster. Cluster C uses `fd00:5b:C::/48`.
#[derive(Clone, Copy, Debug)]
pub struct Ipv6Layout(u8);

impl Ipv6Layout {
    /// The test machine's address.
    pub fn control_address(self) -> String {
        format!("fd00:5b:{}::1", self.0)
    }

    /// The switch's own address.
    pub fn switch_address(self) -> String {
        format!("fd00:5b:{}::10", self.0)
    }

    /// The address of a host.
    pub fn host_address(self, host: HostName) -> String {
        format!("fd00:5b:{}::1{}", self.0, host.index())
    }

    /// The pod CIDR of a host.
    pub fn pod_subnet(self, host: HostName) -> String {
        format!("fd00:5b:{}:{}::/64", self.0, host.index())
    }

    /// The Service CIDR.
    pub fn service_subnet(self) -> String {
        format!("fd00:5b:{}:80::/112", self.0)
    }
}

#[cfg(test)]
mod tests;
