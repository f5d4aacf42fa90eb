//! Counts and logs what the node's limits do to clients, by the name of each limit.

use std::net::SocketAddr;
use std::sync::LazyLock;

use prometheus::{IntCounterVec, Opts, Registry};

use crate::LogLimit;
use standby_slots::LOG_WINDOW_LINES;

/// A limit at which a client is delayed, refused or disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The number of client connections.
    Connections,
    /// The time for a TLS handshake.
    Handshake,
    /// The number of concurrent calls.
    Calls,
    /// The memory that HTTP/2 connections keep after their bursts.
    StreamTables,
    /// The number of watch streams.
    WatchStreams,
    /// The number of watchers, and the size of their keys.
    Watchers,
    /// The size of one request.
    RequestSize,
    /// The memory of all requests and open transactions.
    RequestMemory,
    /// The size of one response.
    ResponseSize,
    /// The memory of all responses and iterators.
    ResponseMemory,
    /// The time for which a client may hold memory or old data that others wait for.
    SlowClient,
    /// The writes that wait for their commit.
    Proposals,
    /// The disk, the quota and the memory for keys.
    Space,
    /// The passwords that wait to be verified.
    Passwords,
    /// The number of snapshots, hashes, defragmentations and alarms.
    Maintenance,
    /// The memory for bursts, beyond which calls wait in their sockets.
    Throttle,
    /// The memory of the whole node, which the connections that hold the most give back.
    LargestHolder,
    /// What one tenant may store.
    TenantQuota,
    /// One tenant's part of the connections, the memory and the waiting writes.
    TenantShare,
}

static REFUSALS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Calls and connections that were delayed, refused or ended, by limit.";
    let options = Opts::new("standby_node_refusals_total", help);
    IntCounterVec::new(options, &["limit"]).expect("the names are valid")
});
static LOG_LIMITS: [LogLimit; Limit::ALL.len()] =
    [const { LogLimit::new(LOG_WINDOW_LINES) }; Limit::ALL.len()];

impl Limit {
    /// Every limit, in the order of their declaration.
    const ALL: [Self; 19] = [
        Self::Connections,
        Self::Handshake,
        Self::Calls,
        Self::StreamTables,
        Self::WatchStreams,
        Self::Watchers,
        Self::RequestSize,
        Self::RequestMemory,
        Self::ResponseSize,
        Self::ResponseMemory,
        Self::SlowClient,
        Self::Proposals,
        Self::Space,
        Self::Passwords,
        Self::Maintenance,
        Self::Throttle,
        Self::LargestHolder,
        Self::TenantQuota,
        Self::TenantShare,
    ];

    /// Its name in the metric and in the log.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Handshake => "handshake",
            Self::Calls => "calls",
            Self::StreamTables => "stream_tables",
            Self::WatchStreams => "watch_streams",
            Self::Watchers => "watchers",
            Self::RequestSize => "request_size",
            Self::RequestMemory => "request_memory",
            Self::ResponseSize => "response_size",
            Self::ResponseMemory => "response_memory",
            Self::SlowClient => "slow_client",
            Self::Proposals => "proposals",
            Self::Space => "space",
            Self::Passwords => "passwords",
            Self::Maintenance => "maintenance",
            Self::Throttle => "throttle",
            Self::LargestHolder => "largest_holder",
            Self::TenantQuota => "tenant_quota",
            Self::TenantShare => "tenant_share",
        }
    }

    const fn message(self) -> &'static str {
        match self {
            Self::Connections => "too many client connections for the memory limit or the maximum",
            Self::Handshake => {
                "a TLS handshake timed out; the client or the node may be short of CPU"
            }
            Self::Calls => {
                "too many concurrent calls; raise the memory limit, or --max-concurrent-streams if it is set"
            }
            Self::StreamTables => {
                "memory is short, so a connection that keeps that of its bursts must reconnect; raise the memory limit"
            }
            Self::WatchStreams => {
                "too many watch streams; raise the memory limit, or share streams among watches"
            }
            Self::Watchers => "too many watchers; raise the memory limit",
            Self::RequestSize => "a request is too large, or has too many operations; split it",
            Self::RequestMemory => "requests in flight fill their memory; raise the memory limit",
            Self::ResponseSize => {
                "a response is too large; read or delete less at a time, or raise the memory limit"
            }
            Self::ResponseMemory => "reads have used up their memory; raise the memory limit",
            Self::SlowClient => {
                "a client that reads or sends too slowly lost its call or its connection"
            }
            Self::Proposals => {
                "too many writes wait for their commit; check the disks and the standby"
            }
            Self::Space => "the disk, the quota or the memory for keys is full",
            Self::Passwords => "too many passwords wait to be verified; reuse tokens, or add CPUs",
            Self::Throttle => {
                "memory is short, so calls wait in their sockets; raise the memory limit"
            }
            Self::LargestHolder => {
                "memory is exhausted; closing a connection that holds the most; raise the memory limit"
            }
            Self::TenantQuota => "a tenant has reached its quota; `kubectl standby usage` names it",
            Self::TenantShare => {
                "a tenant holds more than its share of a full node; `kubectl standby top` names it"
            }
            Self::Maintenance => {
                "too many snapshots, hashes, defragmentations or alarms at once; retry later"
            }
        }
    }

    /// Counts a refusal that the caller logs.
    pub fn count(self) {
        REFUSALS.with_label_values(&[self.label()]).inc();
    }

    /// Counts a refusal, and logs it at a limited rate, with the client's address if that is known.
    pub fn record(self, client: Option<SocketAddr>) {
        self.count();
        if LOG_LIMITS[self as usize].admits(client.as_ref().map(SocketAddr::ip)) {
            let peer = client.map(tracing::field::display);
            tracing::warn!(limit = self.label(), peer, "{}", self.message());
        }
    }

    /// Adds the counters of all limits to `registry`.
    pub fn register_metrics(registry: &Registry) -> prometheus::Result<()> {
        for limit in Self::ALL {
            REFUSALS.with_label_values(&[limit.label()]);
        }
        registry.register(Box::new(REFUSALS.clone()))
    }
}

#[cfg(test)]
mod tests;
