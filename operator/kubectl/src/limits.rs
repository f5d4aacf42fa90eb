//! The plugin's timeouts and limits.

use std::time::Duration;

/// Timeout of one Kubernetes API call.
pub const API_CALL_MS: u64 = 15_000;
/// Shortest pause between renewals of rejected credentials. Each may run an exec plugin.
pub const RENEW_PAUSE_MS: u64 = 5_000;
/// Timeout for fetching one container log.
pub const LOG_CALL_MS: u64 = 60_000;
/// Timeout for `kubectl port-forward` to listen.
pub const PORT_FORWARD_MS: u64 = 30_000;
/// Interval at which `connect` reads the cluster, and its pause before it retries a port forward.
pub const CONNECT_POLL_MS: u64 = 500;
/// How long a former primary keeps its connections, so that it can finish their requests.
pub const CONNECT_DRAIN_MS: u64 = 1_000;
/// Longest time that a client of `connect` waits for a port forward before it is disconnected.
pub const CONNECT_HOLD_MS: u64 = 30_000;
/// etcdctl's dial timeout if it must log in. Its default of 2 s is too short for a reconnect.
pub const CONNECT_LOGIN_MS: u64 = 10_000;
/// Maximum number of connections through `connect`. Each takes a kubectl process.
pub const CONNECT_CLIENTS_MAX: usize = 32;
/// The clients of `top` whose pods are looked up. Each takes an API call.
pub const CLIENTS_NAMED_MAX: usize = 20;
/// Polling interval of `--wait`.
pub const WAIT_POLL_MS: u64 = 250;
/// Interval at which an unchanged progress line is repeated.
pub const PROGRESS_REPEAT_MS: u64 = 30_000;
/// How long `--wait` ignores an identical outcome that predates the request. After that, the
/// operator has reevaluated the request and left the outcome unchanged.
pub const STALE_OUTCOME_MS: u64 = 5_000;
/// Default of `--timeout`.
pub const WAIT_DEFAULT: &str = "60s";
/// Default of `--timeout` for backups and restores.
pub const WAIT_BACKUP_DEFAULT: &str = "1h";
/// How long a restore waits for the archive to reach its time. An idle archive grows every minute.
pub const ARCHIVE_CATCH_UP_MS: u64 = 120_000;
/// How long a restore waits for a cluster with its name that is being deleted.
pub const DELETION_MS: u64 = 60_000;
/// A time that is further ahead of this machine's clock is in the future.
pub const CLOCK_SKEW_MS: u64 = 60_000;
/// The life of the copy that `restore --scratch` creates.
pub const SCRATCH_LIFE_MS: u64 = 86_400_000;
/// For how long the copy of a rewind outlives its last use. That leaves time to read a preview.
pub const REWIND_COPY_LIFE_MS: u64 = 3_600_000;
/// Interval at which a rewind extends that life.
pub const REWIND_COPY_RENEW_MS: u64 = 300_000;
/// Timeout for listing or deleting archives. A week of log has 60,000 objects.
pub const ARCHIVES_MS: u64 = 3_600_000;
/// How long the temporary pod for archives may take to start, which includes pulling its image.
pub const ARCHIVES_START_MS: u64 = 300_000;
/// Default of `--timeout` for scrubs, which read 28 GiB an hour by default.
pub const WAIT_SCRUB_DEFAULT: &str = "24h";
/// Default of `--timeout` for each step of a cutover, whose checks hash all data.
pub const WAIT_CUTOVER_DEFAULT: &str = "10m";
/// Polling interval during a cutover. Writes are paused meanwhile.
pub const CUTOVER_POLL_MS: u64 = 100;
/// How long an abort may take before the command that thaws the source is printed.
pub const CUTOVER_ABORT_MS: u64 = 30_000;
/// Maximum of `--timeout`: one day.
pub const WAIT_MAX_MS: u64 = 86_400_000;
/// Maximum number of attempts to patch a cluster when writes conflict.
pub const WRITE_ATTEMPTS: usize = 8;
/// Interval at which `status --watch` redraws to keep the ages current.
pub const REDRAW_MS: u64 = 1_000;
/// Number of redraws between polls of the operators' Leases.
pub const REDRAWS_PER_LEASE_POLL: u32 = 5;
/// Page size of list calls.
pub const LIST_ITEMS: u32 = 500;
/// Maximum number of pages per list.
pub const LIST_PAGES: usize = 40;
/// Maximum number of clusters named in an error hint.
pub const CLUSTERS_SHOWN: usize = 10;
/// Age at which an operator's Lease counts as expired. Generous because it is measured by the local
/// clock, which may be seconds off.
pub const LEASE_EXPIRED_MS: i64 = 30_000;
/// Default of `--log-lines`.
pub const LOG_LINES: i64 = 5_000;
/// Maximum size of each log in a report.
pub const LOG_BYTES: i64 = 8 << 20;

/// Shorthand for [`Duration::from_millis`].
#[must_use]
pub const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The sidecars of one pod. The chart's policy has the same limit.
pub const SIDECARS_MAX: usize = 4;
/// The probe port of a pod's first sidecar. Further ones count up from it.
pub const SIDECAR_PROBE_PORT: u16 = 23_820;
/// The connections of a sidecar: as many as its open files and memory allow.
pub const SIDECAR_CONNECTIONS_MAX: u32 = 1_000_000;
/// The time from a sidecar's start to its first liveness probe.
pub const SIDECAR_PROBE_DELAY_SECONDS: u32 = 5;
/// The same with Istio, which redirects probes to a proxy that may start after all init containers.
pub const SIDECAR_PROBE_DELAY_WITH_ISTIO_SECONDS: u32 = 600;

/// Maximum of `selftest --hosts`. Each client takes a kubectl process.
pub const SELFTEST_HOSTS_MAX: usize = 20;
/// How long the self-test waits for the operator's first status.
pub const SELFTEST_OPERATOR_MS: u64 = 20_000;
/// How long it waits for a failover, a restart, a relay or a deletion.
pub const SELFTEST_STEP_MS: u64 = 60_000;
/// How long it waits for a host to apply a change of a Service. GKE takes up to 10 s.
pub const SELFTEST_SERVICE_MS: u64 = 12_000;
/// The connections that must all take the expected route, so that a random route does not pass.
pub const SELFTEST_CONNECTIONS: u64 = 8;
/// The writes that each client must complete for a measurement.
pub const SELFTEST_WRITES: usize = 20;
/// The pause of writes from which a failover gets a warning.
pub const SELFTEST_PAUSE_WARNING_MS: u64 = 5_000;
/// The median duration of a synced write from which a volume gets a warning.
pub const SELFTEST_DISK_WARNING_MS: u64 = 10;
/// The one from which it fails.
pub const SELFTEST_DISK_FAILURE_MS: u64 = 50;
/// The median duration of a replicated write from which the self-test warns. A passing disk and a
/// round trip between zones take far less.
pub const SELFTEST_LATENCY_WARNING_MS: u64 = 50;
/// Maximum size of an agent's output, of which each answer takes a short line.
pub const SELFTEST_OUTPUT_BYTES: u64 = 1 << 20;
/// For how long `rewind` looks for other clients of its keys. Kubernetes' leaders write every 2 s.
pub const ACTIVITY_WINDOW: std::time::Duration = std::time::Duration::from_millis(2_500);
