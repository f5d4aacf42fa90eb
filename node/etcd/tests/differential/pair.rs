//! Performs each step on both servers and compares the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use standby_etcd::pb::etcdserverpb::watch_request::RequestUnion;
use standby_etcd::pb::etcdserverpb::{WatchCancelRequest, WatchProgressRequest};

use super::client::{Client, NormalizedResponse};
use super::json_channel::Transport;
use super::op::{Op, Put, Watch};
use super::watch_stream::{Log, MARKER, MARKER_WATCH, Stream, WAIT_LIMIT};

/// etcd syncs unsynced watchers ten times a second, and ignores progress requests until then.
const PROGRESS_RETRY: Duration = Duration::from_millis(50);
const PROGRESS_ATTEMPTS: u32 = 100;

/// A difference between the two servers.
#[derive(Debug)]
pub struct Difference(pub String);

/// A stream's watches by ID: those for which a cancel request gets a response.
type Watches = BTreeMap<i64, Watch>;

pub struct Pair {
    real: Client,
    ours: Client,
    watches: Vec<Watches>,
    /// Whether the n-th watch with a given stream and ID requested `prev_kv`.
    wants_prev_kv: BTreeMap<(usize, i64), Vec<bool>>,
    /// The expected number of create and cancel responses on each stream.
    controls: Vec<usize>,
    pub revision: i64,
    compacted: i64,
    /// Revisions of events whose `prev_kv` etcd may have failed to read.
    unreadable: BTreeSet<i64>,
    /// An extra etcd stream, used to detect when its watchers are synced.
    probe: Stream,
    /// Whether a watch with a start revision was created since the last probe.
    has_unsynced: bool,
}

impl Pair {
    /// Only Standby is reached by `transport`: etcd's gateway cannot take further requests on a
    /// watch stream over HTTP/1.1.
    pub async fn connect(real: &str, ours: &str, transport: Transport, streams: usize) -> Self {
        let mut real = Client::connect(real, Transport::Grpc, streams).await;
        let probe = real.open_stream().await;
        let ours = Client::connect(ours, transport, streams).await;
        let wants_prev_kv = (0..streams)
            .map(|stream| ((stream, MARKER_WATCH), vec![false]))
            .collect();
        Self {
            real,
            ours,
            watches: vec![Watches::new(); streams],
            wants_prev_kv,
            // The marker watch's create response.
            controls: vec![1; streams],
            revision: 1,
            compacted: 0,
            unreadable: BTreeSet::new(),
            probe,
            has_unsynced: false,
        }
    }

    /// Performs one step.
    pub async fn step(&mut self, op: &Op) -> Result<(), Difference> {
        match op {
            Op::Watch { stream, watch } => self.create(*stream, watch).await,
            Op::CancelWatch { stream, watch_id } => {
                self.settle().await?;
                self.cancel(*stream, *watch_id).await
            }
            Op::Progress { stream } => {
                self.settle().await?;
                self.progress(*stream).await
            }
            Op::Compact { revision, .. } => {
                self.settle().await?;
                let response = self.both(op).await?;
                if response.revision != 0 {
                    self.compacted = *revision;
                }
                Ok(())
            }
            _ => self.both(op).await.map(drop),
        }
    }

    async fn both(&mut self, op: &Op) -> Result<NormalizedResponse, Difference> {
        let real = self.real.perform(op).await;
        let ours = self.ours.perform(op).await;
        if real != ours {
            return Err(Difference(format!(
                "etcd returned\n{}\nbut Standby returned\n{}",
                real.text, ours.text
            )));
        }
        self.revision = self.revision.max(real.revision);
        Ok(real)
    }

    async fn create(&mut self, stream: usize, watch: &Watch) -> Result<(), Difference> {
        for client in [&self.real, &self.ours] {
            client.streams[stream]
                .send(RequestUnion::CreateRequest(watch.request()))
                .await;
        }
        self.next_control(stream).await?;
        self.has_unsynced |= watch.start != 0;
        let log = self.real.streams[stream].log.borrow();
        let control = log.controls.last().expect("a response just arrived");
        if !control.canceled {
            // Unsynced watchers read previous versions, which etcd may already have compacted.
            if watch.prev_kv && watch.start != 0 && watch.start <= self.compacted + 1 {
                self.unreadable.extend(watch.start..=self.compacted);
            }
            self.wants_prev_kv
                .entry((stream, control.watch_id))
                .or_default()
                .push(watch.prev_kv);
            self.watches[stream].insert(control.watch_id, watch.clone());
        }
        Ok(())
    }

    async fn cancel(&mut self, stream: usize, watch_id: i64) -> Result<(), Difference> {
        let request = WatchCancelRequest { watch_id };
        for client in [&self.real, &self.ours] {
            client.streams[stream]
                .send(RequestUnion::CancelRequest(request))
                .await;
        }
        if self.watches[stream].remove(&watch_id).is_some() {
            self.next_control(stream).await?;
        }
        // Otherwise neither server should respond, which the next comparison verifies.
        Ok(())
    }

    /// Waits for one more create or cancel response from both servers, and compares all of them.
    async fn next_control(&mut self, stream: usize) -> Result<(), Difference> {
        self.controls[stream] += 1;
        let expected = self.controls[stream];
        for client in [&mut self.real, &mut self.ours] {
            let stream = &mut client.streams[stream];
            stream
                .until("a create or cancel response", |log| {
                    log.controls.len() >= expected
                })
                .await;
        }
        self.compare_controls(stream)
    }

    fn compare_controls(&self, stream: usize) -> Result<(), Difference> {
        let real = self.real.streams[stream].log.borrow().controls.clone();
        let ours = self.ours.streams[stream].log.borrow().controls.clone();
        if real == ours {
            return Ok(());
        }
        let real = real.last();
        let ours = ours.last();
        Err(Difference(format!(
            "stream {stream}: etcd sent\n{real:#?}\nbut Standby sent\n{ours:#?}"
        )))
    }

    /// Requests progress from both servers until they respond, or checks that neither does.
    async fn progress(&mut self, stream: usize) -> Result<(), Difference> {
        let ended = self.has_ended(stream);
        let started = self.watches[stream]
            .values()
            .all(|watch| watch.start <= self.revision);
        if ended {
            // etcd never reports progress on this stream again; Standby does.
            return Ok(());
        }
        let revision = self.revision;
        for client in [&mut self.real, &mut self.ours] {
            let open = &mut client.streams[stream];
            let before = open.log.borrow().progress.len();
            let mut responded = false;
            for _ in 0..PROGRESS_ATTEMPTS {
                let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
                open.send(request).await;
                responded = open
                    .try_until(PROGRESS_RETRY, |log| log.progress.len() > before)
                    .await;
                if responded || !started {
                    break;
                }
            }
            let last = open.log.borrow().progress.last().copied();
            if responded != started || (started && last != Some((-1, revision))) {
                return Err(Difference(format!(
                    "stream {stream}: progress expected: {started}, at {revision}; the last is {last:?}"
                )));
            }
        }
        Ok(())
    }

    /// Whether the stream has a compacted watch that was not canceled.
    fn has_ended(&self, stream: usize) -> bool {
        let log = self.real.streams[stream].log.borrow();
        let last = |id: &i64| log.watches.get(id).and_then(|all| all.last());
        self.watches[stream]
            .keys()
            .any(|id| last(id).is_some_and(|seen| seen.compacted.is_some()))
    }

    /// Waits until both servers have delivered all events, and compares them.
    pub async fn settle(&mut self) -> Result<(), Difference> {
        let marker = Put {
            key: MARKER.to_owned(),
            ..Put::default()
        };
        let revision = self.both(&Op::Put(marker)).await?.revision;
        if std::mem::take(&mut self.has_unsynced) {
            self.until_synced(revision).await;
        }
        for stream in 0..self.watches.len() {
            for client in [&mut self.real, &mut self.ours] {
                client.streams[stream].until_marker(revision).await;
            }
            self.until_equal(stream).await?;
        }
        Ok(())
    }

    /// Waits until etcd has synced its unsynced watchers. It syncs them all together, so one more
    /// such watcher shows when.
    async fn until_synced(&mut self, revision: i64) {
        let probe = &mut self.probe;
        let before = probe.log.borrow().controls.len();
        let watch = Watch {
            key: MARKER.to_owned(),
            start: revision,
            ..Watch::default()
        };
        probe
            .send(RequestUnion::CreateRequest(watch.request()))
            .await;
        probe
            .until("the probe's watch", |log| log.controls.len() > before)
            .await;
        let watch_id = probe.log.borrow().controls[before].watch_id;
        let has_events = |log: &Log| {
            log.watches[&watch_id]
                .last()
                .is_some_and(|seen| !seen.events.is_empty())
        };
        probe.until("the probe's event", has_events).await;
        probe
            .send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
            .await;
        probe
            .until("the probe's cancel response", |log| {
                log.controls.len() > before + 1
            })
            .await;
    }

    async fn until_equal(&mut self, stream: usize) -> Result<(), Difference> {
        let deadline = tokio::time::Instant::now() + WAIT_LIMIT;
        loop {
            let real = self.real.streams[stream].log.borrow_and_update().clone();
            let ours = self.ours.streams[stream].log.borrow_and_update().clone();
            let violation = first_violation(&real).or(first_violation(&ours));
            if let Some(violation) = violation {
                return Err(Difference(format!("stream {stream}: {violation}")));
            }
            self.compare_controls(stream)?;
            let difference = self.first_difference(stream);
            let Some(difference) = difference else {
                return Ok(());
            };
            let [real, ours] =
                [&mut self.real, &mut self.ours].map(|client| &mut client.streams[stream].log);
            let changed = async {
                tokio::select! { _ = real.changed() => {} _ = ours.changed() => {} }
            };
            if tokio::time::timeout_at(deadline, changed).await.is_err() {
                return Err(Difference(difference));
            }
        }
    }

    fn first_difference(&self, stream: usize) -> Option<String> {
        for ((at, watch_id), wants_prev_kv) in &self.wants_prev_kv {
            if *at != stream {
                continue;
            }
            for (nth, prev_kv) in wants_prev_kv.iter().enumerate() {
                let [real, ours] = [&self.real, &self.ours].map(|client| {
                    client.normal_events(stream, *watch_id, nth, *prev_kv, &self.unreadable)
                });
                let same = real
                    .iter()
                    .zip(&ours)
                    .take_while(|(real, ours)| real == ours)
                    .count();
                if real != ours {
                    return Some(format!(
                        "stream {stream}, watch {watch_id} ({nth}), event {same}: etcd sent {} \
                         events and this one is\n{:#?}\nbut Standby sent {} and this one \
                         is\n{:#?}",
                        real.len(),
                        real.get(same),
                        ours.len(),
                        ours.get(same)
                    ));
                }
            }
        }
        None
    }
}

fn first_violation(log: &Log) -> Option<String> {
    log.violations
        .first()
        .cloned()
        .or_else(|| log.ended.clone())
}
