//! The receiving half of a peer connection. It passes messages to the driver and snapshot chunks to
//! the apply thread, and stops reading while either is backlogged.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use standby_core::Message;
use standby_core::replica::{Input, SessionId};
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot};
use tokio_util::codec::FramedRead;
use tokio_util::io::InspectReader;

use super::{CloseReason, NotifyOnDrop, SHUTTING_DOWN, codec, warn};
use crate::metrics::meters::HeartbeatTimer;
use crate::peers::PeerContext;
use crate::peers::wire::{self, Extension, Packet, WireError};
use crate::pressure::{Endpoints, Measured};
use crate::replication::{ApplyJob, Capabilities, Command, Notification, PeerLink};

pub(crate) struct Reader<'a, O> {
    context: &'a PeerContext<O>,
    session: SessionId,
    /// The queue of the sending half.
    link: mpsc::UnboundedSender<PeerLink>,
    /// The names in the peer's certificate, if it presented one.
    certified: Option<Vec<String>>,
    heartbeats: Option<&'a HeartbeatTimer>,
    endpoints: Option<Endpoints>,
    measured: OnceLock<Measured>,
    /// Reports an interruption if it is dropped before the snapshot is complete.
    snapshot: Option<NotifyOnDrop<'a, O>>,
}

impl<'a, O: Send + 'static> Reader<'a, O> {
    pub(crate) fn new(
        context: &'a PeerContext<O>,
        session: SessionId,
        link: mpsc::UnboundedSender<PeerLink>,
        certified: Option<Vec<String>>,
    ) -> Self {
        Self {
            context,
            session,
            link,
            certified,
            heartbeats: None,
            endpoints: None,
            measured: OnceLock::new(),
            snapshot: None,
        }
    }

    /// Passes every message to `heartbeats` as well.
    pub(super) fn timed_by(mut self, heartbeats: &'a HeartbeatTimer) -> Self {
        self.heartbeats = Some(heartbeats);
        self
    }

    /// Measures the packet loss of this socket after the peer's `Hello`.
    pub(super) fn measured_at(mut self, endpoints: Option<Endpoints>) -> Self {
        self.endpoints = endpoints;
        self
    }

    /// Reads until the connection closes. Only a connection to the primary has a `timeout`.
    pub(super) async fn run(
        mut self,
        read: impl AsyncRead,
        timeout: Option<Duration>,
    ) -> Result<(), CloseReason> {
        let shared = &*self.context.shared;
        let received = &shared.peers.from_primary_bytes;
        let read = InspectReader::new(read, |bytes: &[u8]| {
            if timeout.is_some() {
                received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            }
        });
        let frames = FramedRead::with_capacity(read, codec(), 64 << 10);
        tokio::pin!(frames);
        loop {
            let before = received.load(Ordering::Relaxed);
            let next = match timeout {
                Some(limit) => match tokio::time::timeout(limit, frames.next()).await {
                    // A large message is still arriving over a slow link.
                    Err(_) if received.load(Ordering::Relaxed) != before => continue,
                    next => next?,
                },
                None => frames.next().await,
            };
            let Some(frame) = next else { return Ok(()) };
            let packet = wire::decode(frame?.freeze()).map_err(|error| match error {
                WireError::Newer(_) => warn(shared, error),
                _ => error.into(),
            })?;
            self.receive(packet, timeout.is_some()).await?;
        }
    }

    /// Handles one packet. The feed also passes its snapshots and format levels here.
    pub(crate) async fn receive(
        &mut self,
        packet: Packet,
        from_primary: bool,
    ) -> Result<(), CloseReason> {
        match packet {
            Packet::Core(message) => self.receive_message(message, None).await,
            Packet::Extended(message, extension) => {
                self.receive_message(message, Some(extension)).await
            }
            Packet::SnapshotChunk { first, chunk } => self.receive_chunk(first, chunk).await,
            Packet::SnapshotEnd(position) => {
                let Some(mut guard) = self.snapshot.take() else {
                    return Err("received the end of a snapshot that never started".into());
                };
                guard.end = None;
                self.apply_job(ApplyJob::FinishRestore(position))
            }
            Packet::Cursor(cursor) => self.link(PeerLink::PeerCursor(cursor)),
            Packet::Level(level) if from_primary => self.store_level(level).await,
            Packet::Level(_) => Err("a follower sent a format level".into()),
            Packet::Refused(reason) => {
                let reason = format!("the peer refused this node: {reason:.500}");
                Err(warn(&self.context.shared, reason))
            }
        }
    }

    async fn receive_message(
        &self,
        message: Message,
        extension: Option<Extension>,
    ) -> Result<(), CloseReason> {
        check_name(&message, self.certified.as_deref())?;
        if let Some(heartbeats) = self.heartbeats {
            heartbeats.received(&message);
        }
        match (&message, extension) {
            (Message::Hello(hello), extension) => {
                if let Some(endpoints) = self.endpoints {
                    let pressure = &self.context.shared.pressure;
                    self.measured
                        .get_or_init(|| pressure.measure(&hello.node.name, endpoints));
                }
                let peer = match extension {
                    Some(Extension::Supports(capabilities)) => capabilities,
                    _ => Capabilities::default(),
                };
                let supported = peer.check_level(self.context.shared.level());
                self.link(PeerLink::PeerSupports(peer))?;
                if supported.is_err() {
                    // The sending half refuses it. The replica must not count it as a follower.
                    return Ok(());
                }
            }
            (&Message::SnapshotFollows { attempt, .. }, _) => {
                let link = self.link.clone();
                self.apply_job(ApplyJob::SendCursor { attempt, link })?;
            }
            (_, Some(Extension::Applied(index))) => {
                let applied = Notification::PeerApplied(self.session, index);
                self.context.send(Command::Notification(applied))?;
            }
            // The operator's push may have reached the follower first.
            (_, Some(Extension::Level(level))) if level > self.context.shared.level() => {
                self.store_level(level).await?;
            }
            _ => {}
        }
        let appends = matches!(message, Message::Append { .. });
        self.context
            .send(Command::Input(Input::Message(self.session, message)))?;
        if appends {
            let max_bytes = self.context.shared.memory.log_backlog_bytes();
            self.context.shared.log.backlog.below(max_bytes).await;
        }
        Ok(())
    }

    async fn receive_chunk(&mut self, first: bool, chunk: Bytes) -> Result<(), CloseReason> {
        if first {
            if self.snapshot.is_some() {
                return Err("a snapshot started during another one".into());
            }
            self.snapshot = Some(self.begin_snapshot().await?);
        } else if self.snapshot.is_none() {
            return Err("received a snapshot chunk before the first one".into());
        }
        let backlog = &self.context.shared.state.restore_backlog;
        backlog.grow(chunk.len() as u64);
        self.apply_job(ApplyJob::Restore { first, chunk })?;
        let max_bytes = self.context.shared.memory.restore_backlog_bytes();
        backlog.below(max_bytes).await;
        Ok(())
    }

    /// Asks the driver whether to accept the snapshot that starts on this connection.
    async fn begin_snapshot(&self) -> Result<NotifyOnDrop<'a, O>, CloseReason> {
        let session = self.session;
        let (reply, answer) = oneshot::channel();
        self.context
            .send(Command::SnapshotBegins { session, reply })?;
        let interrupted = Notification::SnapshotInterrupted(session);
        let mut guard = NotifyOnDrop {
            context: self.context,
            end: Some(Command::Notification(interrupted)),
        };
        if answer.await? {
            return Ok(guard);
        }
        guard.end = None;
        Err("received a snapshot that the primary did not announce".into())
    }

    /// Stores the peer's format level before reading anything that may use it.
    async fn store_level(&self, level: u32) -> Result<(), CloseReason> {
        let shared = &self.context.shared;
        let supported = shared.setup.capabilities.check_level(level);
        supported.map_err(|error| warn(shared, error))?;
        self.context
            .send(Command::Notification(Notification::RaiseLevel(level)))?;
        shared.level_stored(level).await;
        Ok(())
    }

    fn apply_job(&self, job: ApplyJob<O>) -> Result<(), CloseReason> {
        let sent = self.context.apply_jobs.send(job);
        sent.map_err(|_| SHUTTING_DOWN.into())
    }

    fn link(&self, command: PeerLink) -> Result<(), CloseReason> {
        let sent = self.link.send(command);
        sent.map_err(|_| "the connection is closing".into())
    }
}

/// Rejects a `Hello` for any node other than the one that the peer's certificate names.
fn check_name(message: &Message, certified: Option<&[String]>) -> Result<(), CloseReason> {
    if let (Message::Hello(hello), Some(names)) = (message, certified)
        && !names.contains(&hello.node.name)
    {
        let name = &hello.node.name;
        return Err(
            format!("peer identifies as {name:?}, but its certificate is for {names:?}").into(),
        );
    }
    Ok(())
}
