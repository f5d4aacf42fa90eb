//! A feed connection for a subscriber without a replica: the archiver. It pings with its wall
//! clock, so a heartbeat's echo dates the source's commit index.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use standby_core::feed::limits::{DIAL_TIMEOUT, PING_EVERY, SILENT_AFTER};
use standby_core::feed::{Failure, Reply, Request, Source};
use standby_core::{Index, Micros};
use standby_store::volume::LEVEL_MIN;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, timeout};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};
use tokio_util::either::Either;
use tokio_util::task::AbortOnDropHandle;

use super::codec;
use super::dial::{Stream, classify, connect_as_site, credential_failure, dial};
use super::subscriber::undecodable;
use super::wire::{self, Build, Packet};
use crate::limits::PEER_MESSAGE_BYTES;
use crate::peers::wire as peer;
use crate::replication::{Capabilities, Cursor};
use crate::tls::SiteCredential;

/// An open connection, which closes on drop.
pub struct Client {
    source: Source,
    frames: FramedRead<ReadHalf<Stream>, LengthDelimitedCodec>,
    outgoing: mpsc::Sender<Bytes>,
    _writer: AbortOnDropHandle<()>,
    level: u32,
}

impl Client {
    /// Connects as the site of `site_dir`, or else without TLS, and sends `request`. `ping` returns
    /// the time, and the index after which the source keeps its log, within bounds.
    pub async fn connect(
        source: &Source,
        site_dir: Option<&Path>,
        interface: String,
        request: &Request,
        ping: impl Fn() -> (Micros, Index) + Send + 'static,
    ) -> Result<Self, Failure> {
        let connect = async {
            let Some(dir) = site_dir else {
                return dial(source).await.map(Either::Left);
            };
            let credential =
                SiteCredential::load(dir).map_err(|error| credential_failure(&error))?;
            connect_as_site(source, credential).await
        };
        let stream = timeout(Duration::from_micros(DIAL_TIMEOUT.0), connect).await;
        let stream = stream.map_err(|_| Failure::unreachable("connecting timed out"))??;
        let (read, write) = tokio::io::split(stream);
        let capabilities = Capabilities::own();
        let build = Build {
            interface,
            capabilities,
            reads_stamps: true,
        };
        let (outgoing, queue) = mpsc::channel(2);
        // The queue is empty, and its receiver is alive.
        let _ = outgoing.try_send(wire::encode_request(request, &build));
        Ok(Self {
            source: source.clone(),
            frames: FramedRead::new(read, codec(PEER_MESSAGE_BYTES)),
            outgoing,
            _writer: AbortOnDropHandle::new(tokio::spawn(keep_alive(write, queue, build, ping))),
            level: LEVEL_MIN,
        })
    }

    /// The format level that the data received so far may use.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The next message. A refusal is an error. Cancel-safe.
    pub async fn next(&mut self) -> Result<Packet, Failure> {
        loop {
            let frame = timeout(Duration::from_micros(SILENT_AFTER.0), self.frames.next()).await;
            let frame = frame.map_err(|_| Failure::unreachable("it is silent"))?;
            let frame = frame.ok_or_else(|| Failure::unreachable("it closed the connection"))?;
            let frame = frame.map_err(|error| classify(&self.source, &error))?;
            match wire::decode(frame.freeze()).map_err(|error| undecodable(&error))? {
                Packet::Reply(Reply::Refused(failure)) => return Err(failure),
                Packet::Peer(peer::Packet::Level(level)) => self.level = self.level.max(level),
                Packet::CursorWanted => {
                    let attempt = 0;
                    let bytes = Bytes::new();
                    let cursor = peer::encode_cursor(Cursor { attempt, bytes });
                    // A failed writer shows as a closed connection.
                    let _ = self
                        .outgoing
                        .try_send(cursor.map_err(|error| undecodable(&error))?);
                }
                packet => return Ok(packet),
            }
        }
    }
}

/// Sends the queued messages, and pings also while the reader waits for an upload.
async fn keep_alive(
    write: WriteHalf<Stream>,
    mut queue: mpsc::Receiver<Bytes>,
    build: Build,
    ping: impl Fn() -> (Micros, Index),
) {
    let mut sink = FramedWrite::new(write, codec(PEER_MESSAGE_BYTES));
    let mut pings = tokio::time::interval(Duration::from_micros(PING_EVERY.0));
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let encoded = tokio::select! {
            biased;
            Some(encoded) = queue.recv() => encoded,
            _ = pings.tick() => {
                let (sent_at, commit) = ping();
                wire::encode_request(&Request::Ping { sent_at, commit }, &build)
            }
        };
        if sink.send(encoded).await.is_err() {
            return;
        }
    }
}
