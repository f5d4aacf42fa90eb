//! Counts a node's load by client, by method and by key, for the command `top`.
//!
//! Each connection is a [`Source`] of load, which is counted only while a [`Run`] exists. At other
//! times, counting costs one atomic read.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_util::io::{InspectReader, InspectWriter};

use crate::groups::{Figures, Grouping, Groups};
use crate::limits::{ROWS_MAX, TOP_GROUPS_MAX, TOP_RUNS_MAX};
use crate::text::{escape, shorten};

/// An amount of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Load {
    /// The number of completed calls.
    pub calls: u64,
    /// Bytes from clients.
    pub received_bytes: u64,
    /// Bytes to clients.
    pub sent_bytes: u64,
    /// The duration of etcd's unary calls, or the time for which ZEO's commit lock was held.
    pub micros: u64,
    /// Failed etcd calls, or ZEO transactions that failed because of a conflict.
    pub failures: u64,
}

impl Load {
    /// A load that consists only of time.
    pub fn of_time(duration: Duration) -> Self {
        Self {
            micros: u64::try_from(duration.as_micros()).unwrap_or(u64::MAX),
            ..Self::default()
        }
    }

    /// The largest of this load's shares of the calls, the bytes and the time in `total`, in
    /// thousandths. This lets a client that only receives events be ranked against one that only writes.
    pub fn share(&self, total: &Self) -> u64 {
        let bytes = |load: &Self| load.received_bytes.saturating_add(load.sent_bytes);
        let shares = [
            (self.calls, total.calls),
            (bytes(self), bytes(total)),
            (self.micros, total.micros),
        ];
        let share = |(part, whole): (u64, u64)| part.saturating_mul(1_000) / whole.max(1);
        shares.into_iter().map(share).max().unwrap_or(0)
    }
}

impl Figures for Load {
    fn add(&mut self, other: &Self) {
        for (sum, part) in [
            (&mut self.calls, other.calls),
            (&mut self.received_bytes, other.received_bytes),
            (&mut self.sent_bytes, other.sent_bytes),
            (&mut self.micros, other.micros),
            (&mut self.failures, other.failures),
        ] {
            *sum = sum.saturating_add(part);
        }
    }

    /// Estimates the cost in microseconds. [`Load::share`] cannot be used here, because the total is known
    /// only at the end of a run.
    fn weight(&self) -> u64 {
        self.micros
            + (self.calls + self.failures) * 100
            + (self.received_bytes + self.sent_bytes) / 100
    }
}

/// The load of a client, a method or a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The client's IP address, the method, the prefix or the class.
    pub name: String,
    /// The client's etcd user or ZEO label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its load.
    #[serde(flatten)]
    pub load: Load,
}

impl Row {
    fn named(name: &[u8], load: Load) -> Self {
        Self {
            name: escape(name),
            user: None,
            load,
        }
    }

    /// Splits a name in [`Tables::clients`] into the address and the user.
    fn of_client(name: &[u8], load: Load) -> Self {
        let mut parts = name.splitn(2, |byte| *byte == b' ');
        Self {
            name: escape(parts.next().unwrap_or_default()),
            user: parts.next().map(escape),
            load,
        }
    }
}

/// One breakdown of the load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// The heaviest rows.
    pub rows: Vec<Row>,
    /// The sum of all other rows.
    pub rest: Load,
}

impl Table {
    fn of(mut groups: Groups<Load>, row: fn(&[u8], Load) -> Row) -> Self {
        let heaviest = groups.take_heaviest(ROWS_MAX).into_iter();
        Self {
            rows: heaviest.map(|(name, load)| row(&name, load)).collect(),
            rest: groups.rest,
        }
    }

    /// The sum of the rows and the remainder.
    pub fn total(&self) -> Load {
        let mut total = self.rest;
        self.rows.iter().for_each(|row| total.add(&row.load));
        total
    }

    /// Sums up `tables`, and keeps the `rows` with the largest [share](Load::share).
    fn merge<'a>(tables: impl Iterator<Item = &'a Self>, rows: usize) -> Self {
        let mut merged = Self::default();
        let mut sums = BTreeMap::<_, Load>::new();
        for table in tables {
            merged.rest.add(&table.rest);
            for Row { name, user, load } in &table.rows {
                sums.entry((name, user)).or_default().add(load);
            }
        }
        for ((name, user), load) in sums {
            merged.rows.push(Row {
                name: name.clone(),
                user: user.clone(),
                load,
            });
        }
        let total = merged.total();
        let rank = |row: &Row| Reverse((row.load.share(&total), row.load.failures));
        merged.rows.sort_by_key(rank);
        for row in merged.rows.drain(rows.min(merged.rows.len())..) {
            merged.rest.add(&row.load);
        }
        merged
    }
}

/// What the connections of an etcd tenant hold at the end of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Holding {
    /// The tenant's name.
    pub user: String,
    /// The number of its connections.
    pub connections: u64,
    /// The memory of its watchers and streams.
    pub stream_bytes: u64,
    /// All of its memory, with its connections and requests.
    pub bytes: u64,
}

impl Holding {
    /// Sums up `holdings` by user, and returns the `rows` largest.
    pub fn largest<'a>(holdings: impl IntoIterator<Item = &'a Self>, rows: usize) -> Vec<Self> {
        let mut sums = BTreeMap::<_, Self>::new();
        for holding in holdings {
            let sum = sums.entry(&holding.user).or_default();
            sum.user.clone_from(&holding.user);
            sum.connections = sum.connections.saturating_add(holding.connections);
            sum.stream_bytes = sum.stream_bytes.saturating_add(holding.stream_bytes);
            sum.bytes = sum.bytes.saturating_add(holding.bytes);
        }
        let mut sums: Vec<_> = sums.into_values().collect();
        sums.sort_by_key(|sum| Reverse(sum.bytes));
        sums.truncate(rows);
        sums
    }
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// For how long the load was counted.
    pub millis: u64,
    /// The load by client address and user. The bytes include everything that the connections carried.
    pub clients: Table,
    /// The load by method.
    pub methods: Table,
    /// The load by key prefix or class.
    pub groups: Table,
    /// ZEO's unresolved conflicts by class, as `failures`.
    pub conflicts: Table,
    /// What the tenants of a shared etcd store hold.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<Holding>,
    /// etcd's watchers of keys with the run's prefix.
    pub watchers: u64,
    /// etcd's puts, deletions and transactions on keys with that prefix.
    pub writes: u64,
}

impl Report {
    /// Sums up the reports of several nodes, with up to `rows` rows in each table.
    pub fn merge(reports: &[Self], rows: usize) -> Self {
        let table = |of: fn(&Self) -> &Table| Table::merge(reports.iter().map(of), rows);
        let sum = |of: fn(&Self) -> u64| reports.iter().map(of).fold(0, u64::saturating_add);
        Self {
            millis: reports
                .iter()
                .map(|report| report.millis)
                .max()
                .unwrap_or(0),
            clients: table(|report| &report.clients),
            methods: table(|report| &report.methods),
            groups: table(|report| &report.groups),
            conflicts: table(|report| &report.conflicts),
            tenants: Holding::largest(reports.iter().flat_map(|report| &report.tenants), rows),
            watchers: sum(|report| report.watchers),
            writes: sum(|report| report.writes),
        }
    }
}

/// The runs of `top` on one node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Top(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_running: AtomicBool,
    runs: Mutex<[Option<Tables>; TOP_RUNS_MAX]>,
}

#[derive(Debug)]
struct Tables {
    grouping: Grouping,
    /// The name of a client is its address, followed by a space and its user if it has one.
    clients: Groups<Load>,
    methods: Groups<Load>,
    groups: Groups<Load>,
    conflicts: Groups<Load>,
    writes: u64,
}

/// Why a run cannot start.
#[derive(Debug, thiserror::Error)]
#[error("top is already running {TOP_RUNS_MAX} times on this node; wait for one run to end")]
pub struct Busy;

impl Top {
    /// Starts to count.
    pub fn start(&self, grouping: Grouping) -> Result<Run, Busy> {
        let mut runs = self.0.runs.lock();
        let slot = runs.iter().position(Option::is_none).ok_or(Busy)?;
        runs[slot] = Some(Tables {
            grouping,
            clients: Groups::new(TOP_GROUPS_MAX),
            methods: Groups::new(TOP_GROUPS_MAX),
            groups: Groups::new(TOP_GROUPS_MAX),
            conflicts: Groups::new(TOP_GROUPS_MAX),
            writes: 0,
        });
        self.0.is_running.store(true, Ordering::Relaxed);
        Ok(Run {
            top: self.clone(),
            slot: Some(slot),
            started: Instant::now(),
        })
    }

    /// Adds the connection of `peer`, which is a socket address or another name without spaces.
    pub fn source(&self, peer: String) -> Arc<Source> {
        let address = peer.parse::<SocketAddr>();
        Arc::new(Source {
            top: self.clone(),
            host: address.map_or_else(
                |_| peer.clone(),
                |address| address.ip().to_canonical().to_string(),
            ),
            peer,
            user: Mutex::default(),
        })
    }

    fn count(&self, count: impl FnMut(&mut Tables)) {
        self.0.runs.lock().iter_mut().flatten().for_each(count);
    }
}

/// Counts until it is finished or dropped.
#[derive(Debug)]
pub struct Run {
    top: Top,
    slot: Option<usize>,
    started: Instant,
}

impl Run {
    /// Stops counting.
    pub fn finish(mut self) -> Report {
        let Some(tables) = self.stop() else {
            return Report::default();
        };
        Report {
            millis: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            clients: Table::of(tables.clients, Row::of_client),
            methods: Table::of(tables.methods, Row::named),
            groups: Table::of(tables.groups, Row::named),
            conflicts: Table::of(tables.conflicts, Row::named),
            writes: tables.writes,
            ..Report::default()
        }
    }

    fn stop(&mut self) -> Option<Tables> {
        let mut runs = self.top.0.runs.lock();
        let tables = runs[self.slot.take()?].take();
        let is_running = runs.iter().any(Option::is_some);
        self.top.0.is_running.store(is_running, Ordering::Relaxed);
        tables
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.stop();
    }
}

/// One client connection.
#[derive(Debug)]
pub struct Source {
    top: Top,
    peer: String,
    /// The peer without its port, so that a client's connections share a row.
    host: String,
    user: Mutex<Option<Arc<[u8]>>>,
}

impl Source {
    /// The client's address and port.
    pub fn peer(&self) -> &str {
        &self.peer
    }

    /// The connection's latest user.
    pub fn user(&self) -> Option<Arc<[u8]>> {
        self.user.lock().clone()
    }

    /// Attributes the connection's traffic to `name` from now on, and returns a shared copy.
    pub fn set_user(&self, name: &str) -> Arc<[u8]> {
        let mut user = self.user.lock();
        let name = shorten(name.as_bytes());
        user.take_if(|known| **known != *name);
        Arc::clone(user.get_or_insert_with(|| name.into()))
    }

    /// Whether load is being counted.
    pub fn is_counted(&self) -> bool {
        self.top.0.is_running.load(Ordering::Relaxed)
    }

    /// Adds `load` to the row of this client and `user`. The default is the connection's latest user.
    pub fn count_client(&self, user: Option<Arc<[u8]>>, load: &Load) {
        if !self.is_counted() {
            return;
        }
        let name = match user.or_else(|| self.user()) {
            Some(user) => [self.host.as_bytes(), b" ", &user].concat(),
            None => self.host.clone().into_bytes(),
        };
        self.top.count(|run| run.clients.add(&name, load));
    }

    /// Adds `load` to a method.
    pub fn count_method(&self, method: &[u8], load: &Load) {
        self.top.count(|run| run.methods.add(shorten(method), load));
    }

    /// Adds `load` to the group of a key or a class.
    pub fn count_key(&self, key: &[u8], load: &Load) {
        self.top.count(|run| {
            if let Some(group) = run.grouping.group(key) {
                run.groups.add(group, load);
            }
        });
    }

    /// Counts a call that may have changed `key`.
    pub fn count_write(&self, key: &[u8]) {
        self.top
            .count(|run| run.writes += u64::from(run.grouping.group(key).is_some()));
    }

    /// Counts a transaction that failed because of a conflict on an object of `class`.
    pub fn count_conflict(&self, class: &[u8]) {
        let load = Load {
            failures: 1,
            ..Load::default()
        };
        self.count_client(None, &load);
        self.top
            .count(|run| run.conflicts.add(shorten(class), &load));
    }

    /// Wraps the connection's socket so that its bytes are counted. Counting there also covers the streams
    /// that were opened before a run began.
    pub fn meter<S: AsyncRead + AsyncWrite + Unpin>(
        self: &Arc<Self>,
        socket: S,
    ) -> impl AsyncRead + AsyncWrite + Unpin + use<S> {
        let counter = |field: fn(&mut Load) -> &mut u64| {
            let source = Arc::clone(self);
            move |data: &[u8]| {
                let mut load = Load::default();
                *field(&mut load) = data.len() as u64;
                source.count_client(None, &load);
            }
        };
        let socket = InspectReader::new(socket, counter(|load| &mut load.received_bytes));
        InspectWriter::new(socket, counter(|load| &mut load.sent_bytes))
    }
}

#[cfg(test)]
mod tests;
