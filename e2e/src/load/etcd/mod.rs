//! Load whose history is checked for linearizability and etcd's watch guarantees: puts,
//! compare-and-swaps, deletes, reads and watches on a few keys, and finally each node's full event
//! log.
//!
//! The store must be empty and have no other writers. Checking time grows superlinearly with the
//! history, so this load is slower than [`standby_workload`].

mod checker;
mod client;
mod record;
pub mod robustness;
mod watcher;

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::sync::watch as signal;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

pub use self::checker::{Verdict, check_history};
pub use self::record::{Answer, Event, Kind, NodeLog, Operation, Pair, Record, Response, Watch};

use self::client::{Nodes, Request, Sender};
use self::record::{Recorder, Route};
use self::watcher::Endpoint;
use crate::command::poll_until;
use crate::database::Database;
use crate::error::Result;
use crate::limits::{
    CHECK_TIMEOUT, CHECKED_LOAD_CLIENTS, CHECKED_LOAD_PAUSE, FAILOVER_TIMEOUT, FORWARDED_CLIENTS,
    FORWARDED_PAUSE, LOOKUP_INTERVAL, PUT_TIMEOUT, WATCH_SETTLE,
};
use crate::load::checked::{CheckedWorkload, Outcome};
use standby_workload::{Gap, Load, Target, local_revision};

/// A running checked load.
pub struct CheckedLoad {
    service: Target,
    nodes: Nodes,
    recorder: Arc<Recorder>,
    stop_clients: signal::Sender<bool>,
    stop_watches: signal::Sender<bool>,
    clients: JoinSet<()>,
    watches: JoinSet<()>,
    lookup: JoinSet<()>,
    /// The client ID of each watcher, with the node's name if it watches one node.
    watchers: Vec<(u64, Option<String>)>,
    /// Whether clients also connect through `-ha`.
    forwards: bool,
}

impl CheckedLoad {
    /// Starts load on a `StandbyCluster`, through `-rw` and `-ha`, and directly on each node.
    pub async fn start(db: &Database<'_>) -> Result<Self> {
        let forwarding = Target {
            // A certificate that a test supplies may name only `-rw`.
            tls: db.target().await?.tls,
            ..db.target_of("ha").await?
        };
        Self::start_with(db, forwarding).await
    }

    /// Replaces the clients with one that uses `-rw` and does not pause. The watches go on.
    pub async fn use_single_client(&mut self) {
        self.stop_clients.send_replace(true);
        while self.clients.join_next().await.is_some() {}
        self.stop_clients.send_replace(false);
        self.forwards = false;

        let recorder = self.recorder.clone();
        let stop = self.stop_clients.subscribe();
        self.clients.spawn(client::mixed(
            self.service.clone(),
            Route::Direct,
            Duration::ZERO,
            recorder,
            stop,
        ));
    }

    async fn start_with(db: &Database<'_>, forwarding: Target) -> Result<Self> {
        let (nodes, lookup) = follow_nodes(db).await?;
        Self::start_at(db.target().await?, Some(forwarding), nodes, lookup).await
    }

    /// Starts load on servers with fixed addresses, for testing the checker itself.
    pub async fn start_on(service: Target, servers: BTreeMap<String, Target>) -> Result<Self> {
        let (publisher, nodes) = signal::channel(servers);
        let mut lookup = JoinSet::new();
        lookup.spawn(async move { publisher.closed().await });
        Self::start_at(service, None, nodes, lookup).await
    }

    async fn start_at(
        service: Target,
        forwarding: Option<Target>,
        nodes: Nodes,
        lookup: JoinSet<()>,
    ) -> Result<Self> {
        let recorder = Arc::new(Recorder::new());
        // The checker's model starts from an empty store and needs a read that confirms it.
        read_all_keys(&service, &recorder).await?;
        let (stop_clients, clients_stop) = signal::channel(false);
        let (stop_watches, end) = signal::channel(false);
        let mut watches = JoinSet::new();
        let mut watcher_ids = Vec::new();
        let mut clients = JoinSet::new();
        let names: Vec<String> = nodes.borrow().keys().cloned().collect();
        let services = forwarding.iter().chain([&service]);
        let at_services = services.map(|target| (None, Endpoint::Service(target.clone())));
        let at_nodes = names.iter().map(|name| {
            (
                Some(name.clone()),
                Endpoint::Node(name.clone(), nodes.clone()),
            )
        });
        for (node, at) in at_nodes.chain(at_services) {
            let client = recorder.client();
            watcher_ids.push((client, node));
            watches.spawn(watcher::run(at, client, recorder.clone(), end.clone()));
        }
        let direct = repeat_n(
            (&service, Route::Direct, CHECKED_LOAD_PAUSE),
            CHECKED_LOAD_CLIENTS,
        );
        let forwarded = forwarding.iter().flat_map(|target| {
            repeat_n(
                (target, Route::Forwarded, FORWARDED_PAUSE),
                FORWARDED_CLIENTS,
            )
        });
        for (target, route, pause) in direct.chain(forwarded) {
            let recorder = recorder.clone();
            let stop = clients_stop.clone();
            clients.spawn(client::mixed(target.clone(), route, pause, recorder, stop));
        }
        for name in names {
            clients.spawn(client::pinned(
                name,
                nodes.clone(),
                recorder.clone(),
                clients_stop.clone(),
            ));
        }
        Ok(Self {
            service,
            nodes,
            recorder,
            stop_clients,
            stop_watches,
            clients,
            watches,
            lookup,
            watchers: watcher_ids,
            forwards: forwarding.is_some(),
        })
    }

    /// Like [`CheckedLoad::finish`], for a cluster that has been recreated: the final reads go to
    /// the new cluster.
    async fn finish_at(mut self, db: &Database<'_>) -> Result<Record> {
        self.service = db.target().await?;
        // A cluster is Ready without its replicas, whose pods may still be the deleted cluster's.
        (self.nodes, self.lookup) = follow_nodes(db).await?;
        // The watched nodes no longer exist.
        self.watchers.clear();
        Box::pin(self.finish()).await
    }

    /// Stops the clients, reads all keys, waits for the watches to catch up, and fetches each
    /// node's event log.
    pub async fn finish(mut self) -> Result<Record> {
        self.stop_clients.send_replace(true);
        while self.clients.join_next().await.is_some() {}
        // A timed-out write may still take effect, so repeat until the revision is stable.
        let (last, logs) = loop {
            let last = read_all_keys(&self.service, &self.recorder).await?;
            let logs = logs(&self.nodes, last).await?;
            if read_all_keys(&self.service, &self.recorder).await? == last {
                break (last, logs);
            }
        };
        let must_catch_up: Vec<u64> = self
            .watchers
            .iter()
            .filter(|(_, node)| {
                node.iter()
                    .all(|name| logs.iter().any(|log| log.node == *name))
            })
            .map(|(client, _)| *client)
            .collect();
        // The checker reports any watch that is still behind after the timeout.
        let _ = poll_until(
            "the watches to catch up",
            WATCH_SETTLE,
            async || match must_catch_up
                .iter()
                .find(|client| self.recorder.seen(**client) < last)
            {
                None => Ok(()),
                Some(client) => Err(format!("client {client}")),
            },
        )
        .await;
        self.stop_watches.send_replace(true);
        while self.watches.join_next().await.is_some() {}
        self.lookup.shutdown().await;
        let mut record = self.recorder.take();
        record.logs = logs;
        record.must_catch_up = must_catch_up;
        Ok(record)
    }
}

impl Load for CheckedLoad {
    fn acknowledged(&self) -> usize {
        self.recorder.acknowledged()
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.recorder.last_acknowledged_us()
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        self.recorder.longest_gap(since_us)
    }

    /// Waits only for the first forwarded write, so that no test passes without any.
    fn wait_for_all_clients(&self, _since_us: i64) -> LocalBoxFuture<'_, Result<()>> {
        let check = || async {
            let done = !self.forwards || self.recorder.forwarded() > 0;
            done.then_some(())
                .ok_or_else(|| self.recorder.last_forwarding_error())
        };
        Box::pin(poll_until("a write through -ha", FAILOVER_TIMEOUT, check))
    }
}

impl CheckedWorkload for CheckedLoad {
    fn position<'a>(&'a self, target: &'a Target) -> LocalBoxFuture<'a, Result<i64>> {
        Box::pin(local_revision(target))
    }

    fn check(self: Box<Self>, name: &str) -> LocalBoxFuture<'_, Result<Outcome>> {
        Box::pin(async move { Ok(check_history(&self.finish().await?, name).await?.into()) })
    }

    fn check_at<'a>(self: Box<Self>, db: &'a Database<'_>) -> LocalBoxFuture<'a, Result<Outcome>> {
        Box::pin(async move {
            let record = self.finish_at(db).await?;
            Ok(check_history(&record, &db.namespace).await?.into())
        })
    }
}

/// The nodes' endpoints, and the task that keeps them current.
async fn follow_nodes(db: &Database<'_>) -> Result<(Nodes, JoinSet<()>)> {
    let (publisher, nodes) = signal::channel(db.targets_of_pods().await?);
    let own = db.node_lookup();
    let mut lookup = JoinSet::new();
    lookup.spawn(async move {
        let mut tick = interval(LOOKUP_INTERVAL);
        loop {
            tick.tick().await;
            // Keep the previous endpoints if the lookup fails.
            if let Ok(found) = own.targets_of_pods().await {
                publisher.send_replace(found);
            }
        }
    });
    Ok((nodes, lookup))
}

/// Fetches each node's events up to revision `last`.
async fn logs(nodes: &Nodes, last: i64) -> Result<Vec<NodeLog>> {
    let names: Vec<String> = nodes.borrow().keys().cloned().collect();
    let mut logs = Vec::new();
    for name in names {
        let check = async || {
            // A pod that was just deleted comes back with a different IP.
            let target = nodes.borrow().get(&name).cloned();
            let target = target.ok_or_else(|| "the node has no address".to_owned())?;
            let log = watcher::log_of(&name, &target, last).await;
            log.map_err(|error| error.to_string())
        };
        logs.push(poll_until(&format!("the log of {name}"), CHECK_TIMEOUT, check).await?);
    }
    Ok(logs)
}

/// Reads all keys, retrying until the cluster responds, and returns the store's revision.
async fn read_all_keys(service: &Target, recorder: &Arc<Recorder>) -> Result<i64> {
    poll_until("a linearizable read", FAILOVER_TIMEOUT, async || {
        let client = service.quick_client().await;
        let mut client = client.map_err(|error| error.to_string())?;
        let mut sender = Sender::new(recorder.clone(), Route::Direct);
        let answer = sender
            .request(&mut client, Request::read_all(), sleep(PUT_TIMEOUT))
            .await;
        let answer = answer.ok_or_else(|| "no response".to_owned())?;
        Ok(answer.revision)
    })
    .await
}
