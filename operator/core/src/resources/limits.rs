//! Ports, paths, probe settings and certificate lifetimes used in the generated objects. Client
//! ports are in the profile of each interface.

/// The user and group ID of every process. No host has an account with this ID.
pub const NODE_UID: i64 = 65_532;
/// Mount path of a node's data volume.
pub const DATA_DIR: &str = "/var/lib/standby";
/// Mount path of a node's TLS Secret.
pub const TLS_DIR: &str = "/etc/standby/tls";
/// Mount path of the Secret with which a node connects to another site.
pub const SITE_DIR: &str = "/etc/standby/site";
/// Mount path of the user's server certificate.
pub const SERVER_TLS_DIR: &str = "/etc/standby/server-tls";
/// Mount path of the user's client CAs.
pub const CLIENT_CA_DIR: &str = "/etc/standby/client-ca";
/// Mount path of `etcd.auth.rootPasswordSecret`.
pub const AUTH_DIR: &str = "/etc/standby/auth";
/// The name of its only file.
pub const ROOT_PASSWORD_FILE: &str = "root";
/// Only the owner and the group may read the private key.
pub const TLS_FILE_MODE: i32 = 0o440;

/// Port for replication between nodes.
pub const PORT_PEER: u16 = 2380;
/// Port for the operator's control stream.
pub const PORT_CONTROL: u16 = 2381;
/// Probes and metrics, plain HTTP.
pub const PORT_PROBE: u16 = 2382;
/// Port on which a node serves committed entries to nodes that never take over.
pub const PORT_FEED: u16 = 2383;
/// Ports of the cluster's DNS servers. A policy sees that of their pods, which is 5353 on `OpenShift`.
pub const PORTS_DNS: [u16; 2] = [53, 5353];

/// A terminating primary switches over and finishes in-flight writes almost immediately. A node
/// that cannot, for example because its disk hangs, is killed after this period.
pub const TERMINATION_GRACE_SECONDS: i64 = 30;
/// Period of the startup probe.
pub const STARTUP_PERIOD_SECONDS: i32 = 1;
/// Allows a day for startup. A node loads its whole state before it opens a port, which can take
/// hours on a slow disk, and a restart would begin the load again.
pub const STARTUP_FAILURES_MAX: i32 = 86_400;
/// Period of the liveness probe.
pub const LIVENESS_PERIOD_SECONDS: i32 = 5;
/// Restarts a node that has not answered for 30 seconds. Failover completes long before that.
pub const LIVENESS_FAILURES_MAX: i32 = 6;
/// Period of the readiness probe. Readiness does not route traffic, because the operator writes the
/// endpoints itself.
pub const READINESS_PERIOD_SECONDS: i32 = 2;
/// Tolerates a single transient probe failure.
pub const READINESS_FAILURES_MAX: i32 = 2;
/// Timeout of every probe.
pub const PROBE_TIMEOUT_SECONDS: i32 = 2;

/// The requests of a relay whose pod template sets no resources.
pub const RELAY_REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "8Mi")];
/// How many hosts may have a second relay during an update. A host that is down counts until it
/// returns, so a small share would let one such host block the update.
pub const RELAY_SURGE: &str = "50%";
/// How long a replaced relay keeps serving, so that kube-proxy learns of the new one first. With
/// `minReadySeconds` instead, the `DaemonSet` controller can lose its timer and stall the update.
pub const RELAY_PRE_STOP_SECONDS: i64 = 5;
/// How long a replaced relay with member ports may take to move its clients, one after another.
pub const RELAY_MEMBER_SHUTDOWN_MS: u32 = 40_000;
/// The grace period of its pod, in addition to the delay of Services.
pub const RELAY_MEMBER_GRACE_SECONDS: i64 = 50;

/// Mount path of the nodes' addresses in a relay's pod.
pub const RELAY_NODES_DIR: &str = "/etc/standby/relay";
/// Allows a minute for a relay's start, on a busy host.
pub const RELAY_STARTUP_FAILURES_MAX: i32 = 60;
/// Period of a relay's liveness probe. Its clients hang for as long as it does.
pub const RELAY_LIVENESS_PERIOD_SECONDS: i32 = 1;
/// Restarts a relay that has not answered for two probe timeouts. A single failure could be a paused
/// host's.
pub const RELAY_LIVENESS_FAILURES_MAX: i32 = 2;
/// Grace period of a relay that failed its liveness probe. It cannot drain its clients.
pub const RELAY_LIVENESS_GRACE_SECONDS: i64 = 1;
/// The connections of a relay without a memory limit: as many as its open files allow.
pub const RELAY_CONNECTIONS_MAX: u64 = 1_000_000;
/// The connections of a relay with the lowest memory limit.
pub const RELAY_CONNECTIONS_MIN: u64 = 1_024;
/// A relay takes one connection for each this much of its memory limit. Three quarters of that are
/// for the data of slow readers.
pub const RELAY_MEMORY_PER_CONNECTION_BYTES: u64 = 32 << 10;

/// Lifetime of a cluster's CA.
pub const CA_VALID_DAYS: i64 = 3_650;
/// How long both CAs are trusted before the new one starts issuing, and again before the old one is
/// dropped. This gives nodes and applications time to reload their Secrets.
pub const CA_OVERLAP_DAYS: i64 = 7;
/// The overlap before a new CA starts issuing, if the current one has already expired. It only gives
/// the nodes time to load the new one.
pub const EXPIRED_CA_OVERLAP_MINUTES: i64 = 5;
/// How long both CAs are trusted in each phase of a revocation. Two such phases and a kubelet's
/// slowest sync of 90 s fit in five minutes.
pub const REVOCATION_OVERLAP_SECONDS: i64 = 60;
/// Lifetime of node and operator certificates. They are renewed after two thirds of it.
pub const CERTIFICATE_VALID_DAYS: i64 = 365;
/// Lifetime of client certificates. It is longer because many applications read their TLS files
/// only at startup.
pub const CLIENT_CERTIFICATE_VALID_DAYS: i64 = 3 * 365;
/// Certificates are backdated by a week, because a host's clock can be far behind after a suspend
/// or with a dead battery.
pub const CERTIFICATE_BACKDATE_SECONDS: i64 = 7 * 24 * 3_600;
/// A certificate's renewal is overdue once its lifetime divided by this is left. Issuers renew at two
/// thirds, so a fixed period would always warn of a short-lived certificate.
pub const CERTIFICATE_WARNING_DIVISOR: i32 = 10;
/// Upper bound of that period.
pub const CERTIFICATE_WARNING_DAYS_MAX: i64 = 30;
