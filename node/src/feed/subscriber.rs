//! Runs a subscriber's connections. It passes replies to the driver and snapshot chunks to the apply
//! thread, and stops reading while either is backlogged.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use standby_core::feed::{self, Failure, FailureKind, Reply, Request, Source};
use standby_core::replica::{Input, SessionId};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::codec::{FramedRead, FramedWrite};
use tokio_util::io::InspectReader;

use super::dial::classify;
use super::wire::{self, Packet};
use super::{FeedContext, codec};
use crate::limits::{FEED_ALIVE_EVERY_MS, PEER_MESSAGE_BYTES};
use crate::peers::connection::Reader;
use crate::peers::wire::{self as peer, WireError};
use crate::replication::{ApplyJob, Command, PeerLink};

/// Executes the replica's feed outputs until the driver stops.
pub(super) async fn run<O: Send + 'static>(
    context: Arc<FeedContext<O>>,
    mut outputs: UnboundedReceiver<feed::Output>,
) {
    let mut open = BTreeMap::new();
    while let Some(output) = outputs.recv().await {
        match output {
            feed::Output::Dial(session, source) => {
                let (requests, inbox) = unbounded_channel();
                let connection = Connection {
                    context: Arc::clone(&context),
                    session,
                    source,
                    received: AtomicBool::new(false),
                    paused: AtomicBool::new(false),
                };
                open.insert(session, (requests, tokio::spawn(connection.run(inbox))));
            }
            feed::Output::Send(session, request) => {
                if let Some((requests, _)) = open.get(&session) {
                    // A connection that has just closed reports that itself.
                    let _ = requests.send(request);
                }
            }
            feed::Output::Close(session) => {
                if let Some((_, task)) = open.remove(&session) {
                    task.abort();
                }
            }
            feed::Output::MarkCommittedOnly => unreachable!("the driver passes it to the log"),
        }
    }
}

/// One connection to a source. The replica times it out.
struct Connection<O> {
    context: Arc<FeedContext<O>>,
    session: SessionId,
    source: Source,
    /// Bytes have arrived since the last check.
    received: AtomicBool,
    /// Reading is paused for this node's own disk.
    paused: AtomicBool,
}

impl<O: Send + 'static> Connection<O> {
    async fn run(self, requests: UnboundedReceiver<Request>) {
        let Err(failure) = self.exchange(requests).await;
        self.input(feed::Input::Closed(self.session, failure));
    }

    fn input(&self, input: feed::Input) {
        self.context.send(Command::Input(Input::Feed(input)));
    }

    async fn exchange(&self, requests: UnboundedReceiver<Request>) -> Result<Infallible, Failure> {
        let (read, write) = tokio::io::split(self.context.connect(&self.source).await?);
        self.input(feed::Input::Connected(self.session));
        let (link, cursors) = unbounded_channel();
        tokio::select! {
            end = self.read(read, link) => end,
            end = self.write(write, requests, cursors) => end,
            never = self.report_activity() => match never {},
        }
    }

    /// Keeps the replica from mistaking a large message, or this node's own pause, for silence.
    async fn report_activity(&self) -> Infallible {
        loop {
            tokio::time::sleep(Duration::from_millis(FEED_ALIVE_EVERY_MS)).await;
            let received = self.received.swap(false, Ordering::Relaxed);
            if received || self.paused.load(Ordering::Relaxed) {
                self.input(feed::Input::Alive(self.session));
            }
        }
    }

    async fn write(
        &self,
        write: impl AsyncWrite + Unpin,
        mut requests: UnboundedReceiver<Request>,
        mut cursors: UnboundedReceiver<PeerLink>,
    ) -> Result<Infallible, Failure> {
        let mut sink = FramedWrite::new(write, codec(PEER_MESSAGE_BYTES));
        let build = self.context.build();
        loop {
            let encoded = tokio::select! {
                Some(request) = requests.recv() => wire::encode_request(&request, &build),
                Some(PeerLink::SendCursor(cursor)) = cursors.recv() => {
                    peer::encode_cursor(cursor).map_err(|error| undecodable(&error))?
                }
                else => break,
            };
            if sink.send(encoded).await.is_err() {
                break;
            }
        }
        // The reading half ends too, and knows the cause.
        std::future::pending().await
    }

    async fn read(
        &self,
        read: impl AsyncRead + Unpin,
        link: UnboundedSender<PeerLink>,
    ) -> Result<Infallible, Failure> {
        let node = &*self.context.node;
        let counter = self.context.feed().received_bytes(self.source.kind);
        let read = InspectReader::new(read, |bytes: &[u8]| {
            counter.inc_by(bytes.len() as u64);
            self.received.store(true, Ordering::Relaxed);
        });
        let mut frames = FramedRead::with_capacity(read, codec(PEER_MESSAGE_BYTES), 64 << 10);
        let mut restorer = Reader::new(node, self.session, link.clone(), None);
        while let Some(frame) = frames.next().await {
            let frame = frame.map_err(|error| classify(&self.source, &error))?;
            let passed = match wire::decode(frame.freeze()).map_err(|error| undecodable(&error))? {
                Packet::Reply(reply) => {
                    let appends = matches!(reply, Reply::Entries { .. });
                    self.input(feed::Input::Reply(self.session, reply));
                    if appends {
                        let backlog = &node.shared.log.backlog;
                        let max_bytes = node.shared.memory.log_backlog_bytes();
                        self.pause_for(backlog.below(max_bytes)).await;
                    }
                    Ok(())
                }
                Packet::CursorWanted => {
                    let attempt = 0;
                    let link = link.clone();
                    // The thread stops only when the process exits.
                    let _ = node.apply_jobs.send(ApplyJob::SendCursor { attempt, link });
                    Ok(())
                }
                Packet::Peer(packet @ peer::Packet::SnapshotChunk { .. }) => {
                    self.pause_for(restorer.receive(packet, true)).await
                }
                Packet::Peer(packet @ (peer::Packet::SnapshotEnd(_) | peer::Packet::Level(_))) => {
                    restorer.receive(packet, true).await
                }
                Packet::Request(..)
                | Packet::BaseInfo(..)
                | Packet::Losses(_)
                | Packet::Stamp(_)
                | Packet::Peer(_) => Err("it sent an unexpected message".into()),
            };
            passed.map_err(|error| Failure::unreachable(error.to_string()))?;
        }
        Err(Failure::unreachable("it closed the connection"))
    }

    async fn pause_for<T>(&self, work: impl Future<Output = T>) -> T {
        self.paused.store(true, Ordering::Relaxed);
        let done = work.await;
        self.paused.store(false, Ordering::Relaxed);
        done
    }
}

pub(super) fn undecodable(error: &WireError) -> Failure {
    match error {
        WireError::Newer(_) => Failure::new(FailureKind::NewerFormat, error.to_string()),
        _ => Failure::unreachable(error.to_string()),
    }
}
