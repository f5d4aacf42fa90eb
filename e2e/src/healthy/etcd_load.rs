//! The soak's etcd clients: a kube-apiserver, and keys, leases, watches and connections that come and
//! go. They are spread over the hosts, so that every relay has clients.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use etcd_client::{Client, DeleteOptions, GetOptions, PutOptions, ResponseHeader, WatchOptions};
use futures::future::{BoxFuture, SelectAll, select_all};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use rand::Rng;
use standby_workload::Target;
use tokio::process::Child;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::Tally;
use crate::cluster::layout::HOSTS;
use crate::database::Database;
use crate::error::{Error, Result};
use crate::kubernetes::Kubernetes;
use crate::limits::RECORD_TIMEOUT;
use crate::load::api_server::{History, connect, start_api_server};
use crate::load::application::Application;
use crate::load::netns::spawn_in;
use crate::manual::client_example;

/// With this pace and size, the writes fill the retained log in half an hour.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const VALUE_BYTES: usize = 8 << 10;
const LIVE_KEYS: u64 = 1_000;
/// The pause between two writes of each kind to the API server. These cost its process and their client
/// far more CPU than the store, and a machine without idle CPU starves the relay, which rightly alerts.
const API_PAUSE: Duration = Duration::from_millis(250);
/// How often a short-lived client connects.
const VISIT_INTERVAL: Duration = Duration::from_millis(500);
const LEASE_SECONDS: i64 = 5;
/// Longer than the leases of the visitors, and than that of the API server's own address.
const LEASES_EXPIRED: Duration = Duration::from_secs(20);

type SharedTally = Arc<Mutex<Tally>>;

pub(super) struct EtcdLoad {
    clients: SelectAll<BoxFuture<'static, Result<()>>>,
    tally: SharedTally,
    api_server: Child,
    api: Kubernetes,
    /// For a kind that the API server serves from its watch cache, and for one that it does not.
    histories: [History; 2],
    started: Instant,
    _application: Application,
}

impl EtcdLoad {
    pub(super) async fn start(db: &Database<'_>) -> Result<Self> {
        let [first, second, third] = HOSTS.map(|host| db.cluster.layout.node_name(host));
        let application = Application::new(db).await?.on_host(&first);
        let storage = client_example("kube-apiserver", application.directory())?;
        let api_server = start_api_server(db.cluster, &application, &storage)?;
        let api = connect(db.cluster, &application).await?;
        let target = db.target_of("relay").await?;
        let tally = SharedTally::default();
        let spawn = |host: &str, role: Role| {
            let (target, tally) = (target.clone(), Arc::clone(&tally));
            let work = async move || role.play(&target, &tally).await;
            spawn_in(format!("/run/netns/{host}"), work)
        };
        let clients = select_all([
            spawn(&first, Role::Visitors),
            spawn(&second, Role::Writer),
            spawn(&third, Role::Watcher),
        ]);
        Ok(Self {
            clients,
            tally,
            api_server,
            api,
            histories: Default::default(),
            started: Instant::now(),
            _application: application,
        })
    }

    /// Returns a function that counts the requests, also while [`Self::run`] borrows the load.
    pub(super) fn tallies(&self) -> impl Fn() -> Tally + use<> {
        let tally = Arc::clone(&self.tally);
        move || *tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns only if a client has failed for good.
    pub(super) async fn run(&mut self) -> Result<()> {
        let [cached, direct] = &self.histories;
        let config_maps = self.api.objects::<ConfigMap>("default");
        let secrets = self.api.objects::<Secret>("default");
        let ended = tokio::select! {
            (result, ..) = &mut self.clients => format!("{result:?}"),
            status = self.api_server.wait() => format!("kube-apiserver: {status:?}"),
            () = cached.record_with_pause(config_maps, API_PAUSE) => String::new(),
            () = direct.record_with_pause(secrets, API_PAUSE) => String::new(),
        };
        Err(Error::Unexpected(format!("a client has ended: {ended}")))
    }

    /// Stops the clients, and waits until the keys have stopped changing. Returns the requests to the API
    /// server.
    pub(super) async fn finish(mut self) -> Result<Tally> {
        drop(self.clients);
        self.api_server.kill().await?;
        sleep(LEASES_EXPIRED).await;
        let histories = self.histories.iter();
        let requests = histories.flat_map(|history| history.requests.ended_after(self.started));
        let (failed, succeeded): (Vec<_>, Vec<_>) = requests.partition(|one| one.error.is_some());
        Ok(Tally {
            succeeded: succeeded.len() as u64,
            failed: failed.len() as u64,
        })
    }
}

/// What the clients of one host do.
#[derive(Clone, Copy)]
enum Role {
    Visitors,
    Writer,
    Watcher,
}

impl Role {
    /// Returns only if the client cannot connect.
    async fn play(self, target: &Target, tally: &SharedTally) -> Result<()> {
        match self {
            Self::Visitors => repeat(VISIT_INTERVAL, tally, |number| visit(target, number)).await,
            Self::Writer => {
                let client = target.long_timeout_client().await?;
                repeat(WRITE_INTERVAL, tally, |number| write(&client, number)).await;
            }
            Self::Watcher => watch(&target.long_timeout_client().await?).await,
        }
        Ok(())
    }
}

/// Runs `request` with ascending numbers, forever, and counts its outcomes.
async fn repeat<F: Future<Output = Result<()>>>(
    period: Duration,
    tally: &SharedTally,
    request: impl Fn(u64) -> F,
) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0..=u64::MAX {
        ticks.tick().await;
        let outcome = timeout(RECORD_TIMEOUT, Box::pin(request(number))).await;
        let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Ok(Ok(())) => tally.succeeded += 1,
            _ => tally.failed += 1,
        }
    }
}

/// Creates a key with a name that was never used, and deletes the oldest.
async fn write(client: &Client, number: u64) -> Result<()> {
    let key = |number: u64| format!("/load/{number:012}");
    let mut value = vec![0; VALUE_BYTES];
    rand::rng().fill_bytes(&mut value);
    let mut client = client.kv_client();
    client.put(key(number), value, None).await?;
    // A range also removes what an earlier, failed deletion has left.
    let old = DeleteOptions::new().with_range(key(number.saturating_sub(LIVE_KEYS)));
    client.delete("/load/", Some(old)).await?;
    Ok(())
}

/// Connects, and watches a key with a lease. Every second visitor leaves without cleaning up.
async fn visit(target: &Target, number: u64) -> Result<()> {
    let key = format!("/visitors/{number}");
    let mut client = target.long_timeout_client().await?;
    let lease = client.lease_grant(LEASE_SECONDS, None).await?.id();
    let leased = PutOptions::new().with_lease(lease);
    let put = client.put(key.clone(), "here", Some(leased)).await?;
    let revision = put.header().map_or(0, ResponseHeader::revision);
    let from_put = WatchOptions::new().with_start_revision(revision);
    let mut events = client.watch(key, Some(from_put)).await?;
    let _renewals = client.lease_keep_alive(lease).await?;
    loop {
        let response = events.message().await?;
        let response = response.ok_or_else(|| Error::Unexpected("the watch ended".to_owned()))?;
        if !response.events().is_empty() {
            break;
        }
    }
    if number.is_multiple_of(2) {
        client.lease_revoke(lease).await?;
    }
    Ok(())
}

/// Follows all keys, as a controller does, and starts again whenever the watch ends.
async fn watch(client: &Client) {
    loop {
        let all = WatchOptions::new().with_prefix().with_prev_key();
        if let Ok(mut events) = client.watch_client().watch("/", Some(all)).await {
            while let Ok(Some(_)) = events.message().await {}
        }
        sleep(VISIT_INTERVAL).await;
    }
}

/// A line for each key, with its revisions, its lease and a checksum of its value.
pub(super) async fn contents(db: &Database<'_>) -> Result<Vec<String>> {
    let client = db.target().await?.long_timeout_client().await?;
    let mut client = client.kv_client().max_decoding_message_size(usize::MAX);
    let all = client.get("", Some(GetOptions::new().with_all_keys()));
    let all = timeout(RECORD_TIMEOUT, Box::pin(all)).await??;
    let lines = all.kvs().iter().map(|pair| {
        let mut checksum = DefaultHasher::new();
        pair.value().hash(&mut checksum);
        let revisions = (pair.create_revision(), pair.mod_revision(), pair.version());
        let key = pair.key().escape_ascii();
        format!("{key} {revisions:?} {} {}", pair.lease(), checksum.finish())
    });
    Ok(lines.collect())
}
