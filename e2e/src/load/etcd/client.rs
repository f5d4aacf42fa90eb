//! The clients of the checked load. Some connect through `-rw` or `-ha`, like applications. One is
//! pinned to each node, with a long timeout, so that late responses of a stopped node are recorded
//! too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, GetOptions, GetResponse, ResponseHeader, Txn, TxnOp,
};
use rand::RngExt;
use tokio::sync::{Semaphore, watch as signal};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use super::record::{Answer, Kind, Operation, PREFIX, PREFIX_END, Pair, Recorder, Route};
use crate::limits::{
    CHECKED_LOAD_KEYS, FORWARDED_PAUSE, PINNED_INTERVAL, PINNED_OUTSTANDING, PINNED_TIMEOUT,
    PUT_TIMEOUT, RECONNECT_PAUSE,
};
use standby_workload::Target;

/// One in this many requests of a pinned client is a write.
const PINNED_WRITE_ONE_IN: u32 = 8;

/// The current endpoint of each node, by name.
pub(super) type Nodes = signal::Receiver<BTreeMap<String, Target>>;

/// A request that has not been sent yet.
pub(super) struct Request {
    kind: Kind,
    key: String,
    end: String,
    value: String,
    expected: i64,
    revision: i64,
}

impl Request {
    fn of(kind: Kind, key: String) -> Self {
        Self {
            kind,
            key,
            end: String::new(),
            value: String::new(),
            expected: 0,
            revision: 0,
        }
    }

    /// A read of the whole key range.
    pub(super) fn read_all() -> Self {
        let mut request = Self::of(Kind::Read, PREFIX.to_owned());
        PREFIX_END.clone_into(&mut request.end);
        request
    }

    async fn send(&self, client: &mut Client) -> Result<Answer, String> {
        let text = |error: etcd_client::Error| error.to_string();
        let key = self.key.as_str();
        let value = self.value.as_str();
        let mut answer = Answer::default();
        answer.revision = match self.kind {
            Kind::Put => revision(client.put(key, value, None).await.map_err(text)?.header())?,
            Kind::Delete => {
                let found = client.delete(key, None).await.map_err(text)?;
                answer.deleted = found.deleted();
                revision(found.header())?
            }
            Kind::Swap => {
                let expected = Compare::mod_revision(key, CompareOp::Equal, self.expected);
                let put = TxnOp::put(key, value, None);
                let txn = Txn::new().when([expected]).and_then([put]);
                let found = client.txn(txn).await.map_err(text)?;
                answer.succeeded = found.succeeded();
                revision(found.header())?
            }
            Kind::Read => {
                let mut options = GetOptions::new().with_revision(self.revision);
                if !self.end.is_empty() {
                    options = options.with_range(self.end.as_str());
                }
                let found = client.get(key, Some(options)).await.map_err(text)?;
                answer.pairs = pairs(&found);
                answer.count = found.count();
                revision(found.header())?
            }
        };
        Ok(answer)
    }
}

fn revision(header: Option<&ResponseHeader>) -> Result<i64, String> {
    let revision = header.map(ResponseHeader::revision);
    revision
        .filter(|revision| *revision > 0)
        .ok_or_else(|| "a response without a revision".to_owned())
}

fn pairs(found: &GetResponse) -> Vec<Pair> {
    found.kvs().iter().map(Pair::from).collect()
}

/// Sends the requests of one logical client sequentially.
pub(super) struct Sender {
    recorder: Arc<Recorder>,
    route: Route,
    client: u64,
    free_at: i64,
}

impl Sender {
    pub(super) fn new(recorder: Arc<Recorder>, route: Route) -> Self {
        let client = recorder.client();
        Self {
            recorder,
            route,
            client,
            free_at: 0,
        }
    }

    /// Sends a request, waits for the response until `end` resolves, and records the outcome.
    pub(super) async fn request(
        &mut self,
        client: &mut Client,
        request: Request,
        end: impl Future<Output = ()>,
    ) -> Option<Answer> {
        let call = self.recorder.now().max(self.free_at + 1);
        let outcome = tokio::select! {
            outcome = request.send(client) => outcome,
            () = end => Err("timed out".to_owned()),
        };
        let returned = self.recorder.now().max(call + 1);
        self.free_at = returned;
        let (answer, error_message) = match outcome {
            Ok(answer) => (Some(answer), String::new()),
            Err(error_message) => (None, error_message),
        };
        let operation = Operation {
            client: self.client,
            call,
            returned,
            kind: request.kind,
            key: request.key,
            end: request.end,
            value: request.value,
            expected: request.expected,
            revision: request.revision,
            answer: answer.clone(),
            error_message,
        };
        self.recorder.operation(operation, self.route);
        answer
    }
}

/// Sends a random mix of requests through a Service until stopped.
pub(super) async fn mixed(
    target: Target,
    route: Route,
    pause: Duration,
    recorder: Arc<Recorder>,
    stop: signal::Receiver<bool>,
) {
    // A forwarded request waits through a failover, so that the checker sees how it is settled.
    let (limit, reconnect_pause) = match route {
        Route::Direct => (PUT_TIMEOUT, RECONNECT_PAUSE),
        Route::Forwarded => (PINNED_TIMEOUT, FORWARDED_PAUSE),
    };
    let mut sender = Sender::new(recorder.clone(), route);
    let mut known: BTreeMap<String, i64> = BTreeMap::new();
    let mut connection: Option<Client> = None;
    while !*stop.borrow() {
        if connection.is_none() {
            // Without a connection nothing was sent, so there is nothing to record.
            connection = match route {
                Route::Direct => target.quick_client().await.ok(),
                Route::Forwarded => target.watch_client().await.ok(),
            };
        }
        let request = choose(&recorder, &known);
        let kind = request.kind;
        let key = request.key.clone();
        let end = stopped_or(limit, stop.clone());
        let answer = match &mut connection {
            Some(client) => sender.request(client, request, end).await,
            None => None,
        };
        let Some(answer) = answer else {
            connection = None;
            sleep(reconnect_pause).await;
            continue;
        };
        match kind {
            Kind::Read => known.extend(answer.pairs.into_iter().map(|p| (p.key, p.revision))),
            Kind::Delete => known.retain(|other, _| *other != key),
            Kind::Swap if !answer.succeeded => {}
            Kind::Put | Kind::Swap => drop(known.insert(key, answer.revision)),
        }
        sleep(pause).await;
    }
}

fn choose(recorder: &Recorder, known: &BTreeMap<String, i64>) -> Request {
    let mut random = rand::rng();
    let key = format!("{PREFIX}{}", random.random_range(0..CHECKED_LOAD_KEYS));
    match random.random_range(0..100) {
        0..40 => write_request(Kind::Put, key, recorder),
        40..65 => {
            let expected = known.get(&key).copied().unwrap_or(0);
            Request {
                expected,
                ..write_request(Kind::Swap, key, recorder)
            }
        }
        65..73 => Request::of(Kind::Delete, key),
        73..88 => Request::of(Kind::Read, key),
        88..96 => Request::read_all(),
        // Read an older revision: history must never change.
        _ => Request {
            revision: random.random_range(2..=recorder.newest().max(2)),
            ..Request::read_all()
        },
    }
}

fn write_request(kind: Kind, key: String, recorder: &Recorder) -> Request {
    Request {
        value: recorder.value(),
        ..Request::of(kind, key)
    }
}

/// Sends requests to a single node at a fixed rate, without waiting for earlier responses.
pub(super) async fn pinned(
    node: String,
    mut nodes: Nodes,
    recorder: Arc<Recorder>,
    mut stop: signal::Receiver<bool>,
) {
    let mut tick = interval(PINNED_INTERVAL);
    let free = Arc::new(Semaphore::new(PINNED_OUTSTANDING));
    let mut in_flight = JoinSet::new();
    let mut connection: Option<(Target, Client)> = None;
    let mut number = 0_u32;
    loop {
        tokio::select! {
            _ = stop.changed() => break,
            _ = tick.tick() => {}
        }
        while in_flight.try_join_next().is_some() {}
        let Some(target) = nodes.borrow_and_update().get(&node).cloned() else {
            continue;
        };
        if connection.as_ref().is_none_or(|(of, _)| *of != target) {
            let options = ConnectOptions::new().with_timeout(PINNED_TIMEOUT);
            connection = match target.client(options).await {
                Ok(client) => Some((target, client)),
                Err(_) => continue,
            };
        }
        let (Some((_, client)), Ok(permit)) = (&connection, free.clone().try_acquire_owned())
        else {
            continue;
        };
        number += 1;
        let key = format!("{PREFIX}{}", rand::rng().random_range(0..CHECKED_LOAD_KEYS));
        let request = if number.is_multiple_of(PINNED_WRITE_ONE_IN) {
            write_request(Kind::Put, key, &recorder)
        } else {
            Request::of(Kind::Read, key)
        };
        let mut client = client.clone();
        let mut sender = Sender::new(recorder.clone(), Route::Direct);
        let limit = stopped_or(PINNED_TIMEOUT, stop.clone());
        in_flight.spawn(async move {
            sender.request(&mut client, request, limit).await;
            drop(permit);
        });
    }
    while in_flight.join_next().await.is_some() {}
}

/// Resolves after `limit`, or shortly after the load is stopped.
async fn stopped_or(limit: Duration, mut stop: signal::Receiver<bool>) {
    tokio::select! {
        () = sleep(limit) => {}
        _ = stop.changed() => sleep(PUT_TIMEOUT).await,
    }
}
