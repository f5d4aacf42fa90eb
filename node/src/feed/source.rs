//! Serves one subscriber: passes its requests to a [`Publisher`], and streams committed entries or a
//! snapshot as fast as the socket allows. Nothing on the commit path waits for it.

use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use standby_archive::Stamp;
use standby_core::feed::{Action, BaseInfo, Failure, FailureKind, Publisher, Reply, Request};
use standby_core::replica::Input;
use standby_core::{Epoch, Index, LogOutline, Position};
use standby_store::log::LogError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

use super::wire::{self, Build, Packet};
use super::{FeedContext, codec};
use crate::limits::{
    APPEND_BYTES, ARCHIVE_STAMP_SEARCH_BYTES, FEED_BATCH_MS, FEED_REQUEST_BYTES,
    FEED_SUBSCRIBER_SILENT_MS, PEER_MESSAGE_BYTES,
};
use crate::peers::connection::{CloseReason, Progress, Snapshot};
use crate::peers::wire as peer;
use crate::replication::{
    Command, Registration, Shared, SubscriberInfo, Superseded, Tail, unix_ms,
};
use crate::tls::CertifiedSite;

/// Tells a peer why it is not served.
pub(super) async fn refuse(stream: impl AsyncWrite + Unpin, failure: Failure) {
    let mut sink = FramedWrite::new(stream, codec(PEER_MESSAGE_BYTES));
    // The peer may have left.
    let _ = sink.send(wire::encode_reply(Reply::Refused(failure))).await;
}

/// Serves a subscriber until the connection closes.
pub(super) async fn serve<O: Send + 'static>(
    context: &FeedContext<O>,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    site: Option<&CertifiedSite>,
) {
    let (read, write) = tokio::io::split(stream);
    let connection = Connection {
        context,
        site,
        sink: FramedWrite::new(write, codec(PEER_MESSAGE_BYTES)),
        publisher: Publisher::default(),
        subscriber: None,
        registration: None,
        sending: Sending::Nothing,
        sent_level: 0,
        is_base: false,
    };
    if let Err(error) = connection.run(read).await {
        tracing::debug!(%error, "feed connection closed");
    }
}

/// What follows the subscriber's accepted handshake.
enum Sending {
    Nothing,
    Entries {
        sent: Position,
        /// Entries accumulate until then.
        due: Instant,
    },
    Snapshot(Snapshot),
}

/// Data that is ready to be sent.
enum Ready {
    EntriesAfter(Position),
    Snapshot(Progress),
}

impl Sending {
    /// Waits for data. Cancel-safe.
    async fn ready(&mut self, shared: &Shared) -> Result<Ready, CloseReason> {
        match self {
            Self::Nothing => std::future::pending().await,
            Self::Entries { sent, due } => {
                if *due > Instant::now() {
                    sleep_until(*due).await;
                }
                shared.committed_beyond(sent.index).await;
                Ok(Ready::EntriesAfter(*sent))
            }
            Self::Snapshot(snapshot) => snapshot.advance().await.map(Ready::Snapshot),
        }
    }
}

struct Connection<'a, O, W> {
    context: &'a FeedContext<O>,
    site: Option<&'a CertifiedSite>,
    sink: FramedWrite<W, LengthDelimitedCodec>,
    publisher: Publisher,
    /// The subscriber's name and build, from its handshake.
    subscriber: Option<(String, Build)>,
    /// Lists an accepted subscriber in reports, and retains the log for it.
    registration: Option<Registration<'a>>,
    sending: Sending,
    /// The highest format level sent; zero at first.
    sent_level: u32,
    /// The subscriber is an archiver that takes a base backup.
    is_base: bool,
}

impl<O: Send + 'static, W: AsyncWrite + Unpin> Connection<'_, O, W> {
    async fn run(mut self, read: impl AsyncRead + Unpin) -> Result<(), CloseReason> {
        let mut frames = FramedRead::new(read, codec(FEED_REQUEST_BYTES));
        let limit = Duration::from_millis(FEED_SUBSCRIBER_SILENT_MS);
        let mut silent_at = Instant::now() + limit;
        loop {
            // Requests come first, so that a long transfer does not delay heartbeats.
            tokio::select! {
                biased;
                frame = frames.next() => {
                    let Some(frame) = frame else { return Ok(()) };
                    silent_at = Instant::now() + limit;
                    self.receive(wire::decode(frame?.freeze())?).await?;
                }
                () = sleep_until(silent_at) => return Err("the subscriber is silent".into()),
                ready = self.sending.ready(&self.context.node.shared) => match ready {
                    Ok(ready) => self.send_data(ready).await?,
                    Err(error) => {
                        let detail = format!("it cannot send a snapshot: {error}");
                        return self.refuse(Failure::unreachable(detail)).await;
                    }
                },
            }
        }
    }

    async fn receive(&mut self, packet: Packet) -> Result<(), CloseReason> {
        match packet {
            Packet::Request(request, build) => self.on_request(request, build).await,
            Packet::Peer(peer::Packet::Cursor(cursor)) => {
                let Sending::Snapshot(Snapshot::AwaitingCursor { at_least }) = self.sending else {
                    return Err("received a cursor that was not requested".into());
                };
                let apply_jobs = &self.context.node.apply_jobs;
                let snapshot = Snapshot::open(apply_jobs, at_least, cursor.bytes)?;
                self.sending = Sending::Snapshot(snapshot);
                Ok(())
            }
            _ => Err("received an unexpected message".into()),
        }
    }

    async fn on_request(
        &mut self,
        request: Request,
        build: Option<Build>,
    ) -> Result<(), CloseReason> {
        let mut offer = self.context.offer().await?;
        let held = match (&request, build) {
            (Request::Subscribe(subscribe), Some(build)) => {
                self.subscriber = Some((subscribe.name.clone(), build));
                self.sending = Sending::Nothing;
                self.check_build().await?;
                subscribe.commit
            }
            (Request::Base { name, .. }, Some(build)) => {
                (self.subscriber, self.is_base) = (Some((name.clone(), build)), true);
                self.check_build().await?;
                offer.state.commit
            }
            (Request::Ping { commit, .. }, _) => *commit,
            _ => offer.state.commit,
        };
        let tail = &self.context.node.tail;
        let uncommitted = tail.bytes_after(offer.state.commit);
        let lag_bytes = tail.bytes_after(held).saturating_sub(uncommitted);
        offer.state.lag_bytes = offer.state.lag_bytes.saturating_add(lag_bytes);
        let now = self.context.clock.now();
        let actions = self.publisher.receive(now, request, &offer);
        if let [
            Action::Send(Reply::Accepted {
                start: Some(probed),
                ..
            }),
            Action::Close,
        ] = actions[..]
        {
            self.send_stamp(&offer.log, probed).await?;
        }
        for action in actions {
            self.execute(action, offer.epoch).await?;
        }
        if let Some(registration) = &self.registration {
            registration.update(|info| {
                (info.commit, info.lag_bytes) = (held, lag_bytes);
                info.needs_after = info.needs_after.max(held);
            });
        }
        Ok(())
    }

    /// Sends an archiver the last clock entry up to `end`, which it may be unable to read from the log.
    async fn send_stamp(&mut self, log: &LogOutline, end: Position) -> Result<(), CloseReason> {
        if self
            .subscriber
            .as_ref()
            .is_some_and(|(_, build)| build.reads_stamps)
            && let Some(stamp) = find_stamp(&self.context.node.tail, log, end).await
            && stamp.unix_ms.is_some()
        {
            self.send(wire::encode_stamp(stamp)).await?;
        }
        Ok(())
    }

    async fn execute(&mut self, action: Action, own_epoch: Epoch) -> Result<(), CloseReason> {
        match action {
            Action::Send(reply) => return self.send(wire::encode_reply(reply)).await,
            Action::Stream { start } => {
                self.register(start.index, false);
                let due = Instant::now();
                self.sending = Sending::Entries { sent: start, due };
            }
            Action::Snapshot { at_least } => {
                // The snapshot is opened later, so it includes at least what is applied now.
                self.register(self.context.node.shared.applied(), true);
                self.sending = Sending::Snapshot(Snapshot::AwaitingCursor { at_least });
                return self.send(wire::encode_cursor_wanted()).await;
            }
            Action::Superseded(epoch) => self.record_superseded(epoch, own_epoch),
            Action::Close => return Err("the request was answered".into()),
        }
        Ok(())
    }

    fn register(&mut self, needs_after: Index, in_snapshot: bool) {
        let name = self.subscriber.as_ref().map(|(name, _)| name.clone());
        let site = self.site.map(|site| &site.name);
        tracing::info!(subscriber = name, site, in_snapshot, "feeding a subscriber");
        self.registration = Some(self.context.feed().register(SubscriberInfo {
            name: name.unwrap_or_default(),
            site: self.site.cloned(),
            commit: Index(0),
            lag_bytes: 0,
            needs_after,
            in_snapshot,
        }));
    }

    /// Only a site can supersede this one; a node of the same cluster gets its views otherwise.
    fn record_superseded(&self, epoch: Epoch, own_epoch: Epoch) {
        let Some(site) = self.site else { return };
        let feed = self.context.feed();
        let announced = Superseded {
            may_take_over: feed.may_take_over(&site.name),
            epoch,
            site: site.name.clone(),
        };
        let mut known = feed.superseded_by.lock();
        // Every further write would be lost, and the operator may be paused or down. The lock keeps a
        // report from showing the step-down without its cause.
        if announced.may_take_over {
            self.context
                .send(Command::Input(Input::StepDown(own_epoch)));
        }
        if known.as_ref() < Some(&announced) {
            tracing::warn!(site = site.name, %epoch, "another site has started a new history");
            *known = Some(announced);
            self.context.report_now();
        }
    }

    /// Refuses a subscriber that cannot read this node's data.
    async fn check_build(&mut self) -> Result<(), CloseReason> {
        let Some((_, build)) = &self.subscriber else {
            return Ok(());
        };
        let own = self.context.interface;
        let level = self.context.node.shared.level();
        let failure = if build.interface != own {
            let detail = format!("it serves {own}, but this node serves {}", build.interface);
            Failure::new(FailureKind::OtherInterface, detail)
        } else if let Err(unsupported) = build.capabilities.check_level(level) {
            Failure::new(FailureKind::NewerFormat, unsupported.to_string())
        } else {
            return Ok(());
        };
        self.refuse(failure).await
    }

    /// Sends the reason for closing, and returns it as an error.
    async fn refuse(&mut self, failure: Failure) -> Result<(), CloseReason> {
        let refusal = wire::encode_reply(Reply::Refused(failure.clone()));
        self.send(refusal).await?;
        Err(failure.into())
    }

    async fn send_data(&mut self, ready: Ready) -> Result<(), CloseReason> {
        let encoded = match ready {
            Ready::EntriesAfter(sent) => self.read_entries(sent).await?,
            Ready::Snapshot(Progress::Opened(position, mark)) if self.is_base => {
                return self.describe_base(position, mark).await;
            }
            Ready::Snapshot(Progress::Opened(..)) => return Ok(()),
            Ready::Snapshot(Progress::Chunk(chunk)) => chunk,
            Ready::Snapshot(Progress::End(end, losses)) => {
                if self.is_base && losses > 0 {
                    self.send(wire::encode_losses(losses)).await?;
                }
                self.sending = Sending::Nothing;
                end
            }
        };
        // Data of a level exists only after the level is stored, so checking now is early enough.
        let level = self.context.node.shared.level();
        if level > self.sent_level {
            self.check_build().await?;
            self.sent_level = level;
            self.send(peer::encode_level(level)).await?;
        }
        self.send(encoded).await
    }

    async fn describe_base(
        &mut self,
        position: Position,
        mark: Option<u64>,
    ) -> Result<(), CloseReason> {
        let offer = self.context.offer().await?;
        let Some((history, mark)) = offer.history_at(position).zip(mark) else {
            let detail = "it has committed nothing in its current view yet";
            return self.refuse(Failure::unreachable(detail)).await;
        };
        let info = BaseInfo {
            position,
            history,
            mark,
            unix_ms: unix_ms(),
        };
        let stamp = find_stamp(&self.context.node.tail, &offer.log, position).await;
        self.send(wire::encode_base_info(info, stamp)).await
    }

    /// Encodes the next committed entries (V12).
    async fn read_entries(&mut self, after: Position) -> Result<Bytes, CloseReason> {
        let node = &self.context.node;
        let commit = node.shared.commit();
        let frames = match node.frames(after, Epoch(u64::MAX), commit).await {
            Ok(Some(frames)) => frames,
            Ok(None) | Err(LogError::Released { .. }) => {
                self.send(wire::encode_reply(Reply::Released)).await?;
                return Err("the log no longer has the next entry".into());
            }
            Err(error) => return Err(error.into()),
        };
        let caught_up = frames.last.index >= commit;
        let pause = Duration::from_millis(if caught_up { FEED_BATCH_MS } else { 0 });
        self.sending = Sending::Entries {
            sent: frames.last,
            due: Instant::now() + pause,
        };
        Ok(wire::encode_entries(after, frames.bytes))
    }

    /// Waits while the subscriber does not read, for at most the socket's `TCP_USER_TIMEOUT`.
    async fn send(&mut self, encoded: Bytes) -> Result<(), CloseReason> {
        self.context.feed().sent_bytes.inc_by(encoded.len() as u64);
        Ok(self.sink.send(encoded).await?)
    }
}

/// The stamp of the log up to `end`, which is searched backwards in growing steps, and then in what
/// the log remembers of its released entries. `None` if the log knows nothing up to `end`.
async fn find_stamp(tail: &Tail, log: &LogOutline, end: Position) -> Option<Stamp> {
    // No clock entry lies between this and `end`.
    let mut until = end;
    let mut count = 4;
    loop {
        let (base, released) = tail.base_with_clock();
        if let Some(clock) = released.filter(|_| (until.index..=end.index).contains(&base.index)) {
            let (after, unix_ms) = (clock.after, Some(clock.unix_ms));
            return Some(Stamp { after, unix_ms });
        }
        let searched = tail
            .bytes_after(until.index)
            .saturating_sub(tail.bytes_after(end.index));
        if base.index >= until.index || searched > ARCHIVE_STAMP_SEARCH_BYTES {
            return (until != end).then_some(Stamp::new(until));
        }
        let index = Index(until.index.0.saturating_sub(count)).max(base.index);
        let start = Position::new(log.epoch_at(index)?, index);
        match stamp_between(tail, start, until).await {
            Some(stamp) if stamp.unix_ms.is_some() => return Some(stamp),
            Some(_) => (until, count) = (start, count * 2),
            // The entries were released meanwhile.
            None if tail.base_with_clock().0 != base => {}
            None => return None,
        }
    }
}

/// The stamp of the entries after `start`, up to `end`. `None` if they cannot be read.
async fn stamp_between(tail: &Tail, start: Position, end: Position) -> Option<Stamp> {
    let mut stamp = Stamp::new(start);
    let mut at = start;
    while at.index < end.index {
        let frames = tail.frames(at, Epoch(u64::MAX), end.index, APPEND_BYTES);
        let encoded = wire::encode_entries(at, frames.await.ok()??.bytes);
        let Ok(Packet::Reply(Reply::Entries { entries, .. })) = wire::decode(encoded) else {
            return None;
        };
        at = Some(stamp.advance(at, &entries, end)).filter(|reached| *reached != at)?;
    }
    Some(stamp)
}

#[cfg(test)]
mod tests;
