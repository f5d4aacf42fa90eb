//! The bank load: transfers, a shared counter and blobs from long-lived clients with caches.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::LocalBoxFuture;
use serde_json::json;

use super::check::check;
use super::history::{History, Ledger, Observation};
use super::plan::{self, Client, Role, ServerSync};
use super::process::Process;
use super::python::Python;
use crate::command::poll_until;
use crate::database::{Database, NodeLookup};
use crate::error::{Error, Result};
use crate::limits::{CACHE_SETTLE, CHECK_TIMEOUT, FAILOVER_TIMEOUT};
use crate::load::checked::{CheckedWorkload, Outcome};
use crate::paths::cache_directory;
use standby_workload::{Gap, Load, Target, now_us};

/// A running bank load. Its clients are never restarted to get them through a fault.
pub struct BankLoad {
    process: Process,
    clients: Vec<Client>,
    service: Target,
    nodes: Option<NodeLookup>,
    key: String,
    writers_may_block: AtomicBool,
}

impl BankLoad {
    /// Starts load on a `StandbyCluster`, through its read-write and read-only Services.
    pub async fn start(db: &Database<'_>, sync: ServerSync) -> Result<Self> {
        let python = Python::zeo(db.cluster.layout)?;
        let service = db.target().await?;
        let readers = db.target_of("ro").await?;
        let clients = plan::clients(&service, &readers, sync);
        let mut load = Self::start_clients(&python, &db.namespace, service, clients).await?;
        load.nodes = Some(db.node_lookup());
        Ok(load)
    }

    /// Starts the readers, and up to `writers` writers that do not pause.
    pub async fn start_without_pauses(db: &Database<'_>, writers: usize) -> Result<Self> {
        let python = Python::zeo(db.cluster.layout)?;
        let service = db.target().await?;
        let mut clients = plan::clients(&service, &service, ServerSync::Off);
        let all_writers = clients
            .iter_mut()
            .filter(|client| client.role == Role::Writer);
        for writer in all_writers.take(writers) {
            writer.pauses = false;
        }
        clients.retain(|client| client.role != Role::Writer || !client.pauses);
        let mut load = Self::start_clients(&python, &db.namespace, service, clients).await?;
        load.nodes = Some(db.node_lookup());
        Ok(load)
    }

    /// Starts clients with default settings, which all connect through the relay of the host with
    /// the Node name `host`.
    pub async fn start_through_relay(db: &Database<'_>, host: &str) -> Result<Self> {
        let python = Python::zeo(db.cluster.layout)?.on_host(host);
        let relay = db.target_of("relay").await?;
        let clients = plan::clients(&relay, &relay, ServerSync::Off);
        let mut load = Self::start_clients(&python, &db.namespace, relay, clients).await?;
        load.nodes = Some(db.node_lookup());
        Ok(load)
    }

    /// Starts load on a single server, for testing the checker itself.
    pub async fn start_on(python: &Python, name: &str, server: Target) -> Result<Self> {
        let clients = plan::clients(&server, &server, ServerSync::Some);
        Self::start_clients(python, name, server, clients).await
    }

    async fn start_clients(
        python: &Python,
        name: &str,
        service: Target,
        clients: Vec<Client>,
    ) -> Result<Self> {
        let directory = python.create_directory(name)?;
        let key = format!("bank-{}", now_us());
        let plan = json!({"directory": directory, "key": key, "clients": clients});
        let process = Process::start(python, &plan, directory.join("clients.log")).await?;
        let () = process.call("start", json!({"target": service})).await?;
        Ok(Self {
            process,
            clients,
            service,
            nodes: None,
            key,
            writers_may_block: AtomicBool::new(false),
        })
    }

    /// The bank's key in the database's root object.
    pub fn key(&self) -> &str {
        &self.key
    }

    fn names(&self, role: Role) -> impl Iterator<Item = &'static str> {
        let clients = self.clients.iter();
        clients.filter_map(move |client| (client.role == role).then_some(client.name))
    }

    /// Waits for a new read by each client with one of `roles` that satisfies `wanted`.
    pub async fn wait_for_reads(
        &self,
        roles: &[Role],
        wanted: impl Fn(&Observation) -> bool,
    ) -> Result<Vec<Observation>> {
        let since_us = now_us();
        let read_of = |history: &History, name| match history.last_observation(name) {
            Some(read) if read.begun_us > since_us && wanted(read) => Ok(read.clone()),
            other => Err(format!("{name}: {other:?}")),
        };
        poll_until("the clients to read", FAILOVER_TIMEOUT, async || {
            let names = roles.iter().flat_map(|role| self.names(*role));
            self.process
                .with_history(|history| names.map(|name| read_of(history, name)).collect())
        })
        .await
    }

    /// Changes the bank's notice and returns its object ID.
    pub async fn post_notice(&self, text: &str) -> Result<u64> {
        let arguments = json!({"target": self.service, "text": text});
        self.process.call("post_notice", arguments).await
    }

    /// Commits an unreachable object and returns its ID.
    pub async fn create_garbage(&self) -> Result<u64> {
        let arguments = json!({"target": self.service});
        self.process.call("create_garbage", arguments).await
    }

    /// The number of revisions that `target` has of an object.
    pub async fn revisions(&self, target: &Target, oid: u64) -> Result<usize> {
        let arguments = json!({"target": target, "oid": oid});
        self.process.call("revisions", arguments).await
    }

    /// The longest write gap of a single writer that ends after `since_us`, in milliseconds.
    pub fn slowest_writer_ms(&self, since_us: i64) -> f64 {
        self.process.with_history(|history| {
            self.names(Role::Writer)
                .filter_map(|name| history.longest_gap(Some(name), since_us))
                .fold(0.0, |longest, gap| gap.millis().max(longest))
        })
    }

    async fn wait_for_every_writer(&self, since_us: i64) -> Result<()> {
        let what = format!(
            "every writer to commit (see {})",
            self.process.log.display()
        );
        poll_until(&what, FAILOVER_TIMEOUT, async || {
            self.process.with_history(|history| {
                self.names(Role::Writer).try_for_each(|name| {
                    let mut own = history.commits.iter().filter(|one| one.client == name);
                    let last = own.clone().next_back();
                    own.rfind(|one| one.is_acknowledged())
                        .filter(|one| one.begun_us > since_us)
                        .map(drop)
                        .ok_or_else(|| format!("{name} last attempted {last:?}"))
                })
            })
        })
        .await
    }

    /// Requires every writer to still work, then stops them, reads the ledger from every node, and
    /// waits for the caches to catch up.
    pub async fn finish(self) -> Result<History> {
        self.wait_for_every_writer(now_us()).await?;
        let () = self.process.call("stop_writers", json!({})).await?;
        let mut history = self.read_ledgers().await?;
        let names = self.clients.iter().map(|client| client.name.to_owned());
        history.must_catch_up = names.collect();
        // The checker reports any cache that is still behind after the timeout.
        let _ = poll_until("the caches to catch up", CACHE_SETTLE, async || {
            self.process.with_history(|so_far| {
                let is_current = |name: &String| {
                    let read = so_far.last_observation(name);
                    read.is_some_and(|read| read.state == history.ledger.state)
                };
                let all = history.must_catch_up.iter().all(is_current);
                all.then_some(()).ok_or_else(String::new)
            })
        })
        .await;
        Ok(self.with_events(history))
    }

    /// Like [`BankLoad::finish`], for clients that cannot continue: their caches are not checked.
    pub async fn abandon(self) -> Result<History> {
        let () = self.process.call("stop_writers", json!({})).await?;
        Ok(self.with_events(self.read_ledgers().await?))
    }

    /// A history that has only the ledgers.
    async fn read_ledgers(&self) -> Result<History> {
        let ledger = self.ledger(&self.service).await?;
        let mut copies = BTreeMap::new();
        if let Some(nodes) = &self.nodes {
            for name in nodes.targets_of_pods().await?.into_keys() {
                let copy = self.ledger_of_node(nodes, &name, ledger.state.counter);
                copies.insert(name.clone(), copy.await?);
            }
        }
        Ok(History {
            ledger,
            copies,
            ..History::default()
        })
    }

    fn with_events(&self, ledgers: History) -> History {
        let events = self.process.with_history(History::clone);
        History {
            commits: events.commits,
            observations: events.observations,
            damage: events.damage,
            ..ledgers
        }
    }

    async fn ledger(&self, target: &Target) -> Result<Ledger> {
        self.process.call("ledger", json!({"target": target})).await
    }

    async fn ledger_of_node(&self, nodes: &NodeLookup, name: &str, count: usize) -> Result<Ledger> {
        let caught_up = async || {
            // A pod that was just deleted comes back with a different IP.
            let targets = nodes.targets_of_pods().await;
            let target = targets.map_err(|error| error.to_string())?.remove(name);
            let target = target.ok_or_else(|| "the node has no address".to_owned())?;
            match self.position(&target).await {
                Ok(position)
                    if usize::try_from(position).is_ok_and(|position| position >= count) =>
                {
                    Ok(target)
                }
                other => Err(format!("{other:?} of {count} transfers")),
            }
        };
        let target = poll_until(&format!("{name} to catch up"), CHECK_TIMEOUT, caught_up).await?;
        self.ledger(&target).await
    }
}

impl Load for BankLoad {
    fn acknowledged(&self) -> usize {
        self.process
            .with_history(|history| history.acknowledged().count())
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.process
            .with_history(|history| {
                history
                    .acknowledged()
                    .next_back()
                    .map(|commit| commit.ended_us)
            })
            .unwrap_or(0)
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        self.process
            .with_history(|history| history.longest_gap(None, since_us))
    }

    fn gap_details(&self, since_us: i64) -> String {
        if self.writers_may_block.load(Ordering::Relaxed) {
            return " (new clients)".to_owned();
        }
        let slowest_ms = self.slowest_writer_ms(since_us);
        format!(" ({slowest_ms:.0} ms for the slowest client)")
    }

    fn wait_for_all_clients(&self, since_us: i64) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.writers_may_block.load(Ordering::Relaxed) {
                return Ok(());
            }
            self.wait_for_every_writer(since_us).await
        })
    }
}

impl CheckedWorkload for BankLoad {
    fn position<'a>(&'a self, target: &'a Target) -> LocalBoxFuture<'a, Result<i64>> {
        Box::pin(self.process.call("position", json!({"target": target})))
    }

    fn tolerate_stopped_server(&self) -> LocalBoxFuture<'_, Result<()>> {
        self.writers_may_block.store(true, Ordering::Relaxed);
        let arguments = json!({"target": self.service});
        Box::pin(self.process.call("add_writers_during_stalls", arguments))
    }

    fn check(self: Box<Self>, name: &str) -> LocalBoxFuture<'_, Result<Outcome>> {
        Box::pin(async move { outcome(&self.finish().await?, name) })
    }

    fn check_at<'a>(
        mut self: Box<Self>,
        db: &'a Database<'_>,
    ) -> LocalBoxFuture<'a, Result<Outcome>> {
        Box::pin(async move {
            self.service = db.target().await?;
            outcome(&self.abandon().await?, &db.namespace)
        })
    }
}

/// Checks a history. One with violations is kept in the cache directory.
pub fn outcome(history: &History, name: &str) -> Result<Outcome> {
    let verdict = check(history);
    let mut problems = verdict.examples.clone();
    if !problems.is_empty() {
        let directory = cache_directory().join("histories");
        std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
        let file = directory.join(format!("{name}-{}.json", now_us()));
        std::fs::write(&file, serde_json::to_vec(history)?).map_err(Error::file("write", &file))?;
        let counts = &verdict.violations;
        let file = file.display();
        problems.push(format!("in total {counts:?}; kept in {file}"));
    }
    Ok(Outcome {
        acknowledged: verdict.acknowledged,
        in_doubt: verdict.in_doubt,
        reads: verdict.reads,
        watch_events: 0,
        summary: verdict.to_string(),
        problems,
    })
}
