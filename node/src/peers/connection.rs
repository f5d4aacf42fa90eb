//! One peer connection, inbound or outbound. Passes received messages to the driver, sends the
//! driver's messages, and streams the log as fast as the socket allows.

mod reader;
mod snapshot;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use standby_core::replica::Input;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_util::codec::LengthDelimitedCodec;

pub(crate) use self::reader::Reader;
pub(crate) use self::snapshot::{Progress, Snapshot};
use self::writer::Writer;
use super::PeerContext;
use crate::limits::{PEER_MESSAGE_BYTES, PEER_WARNING_EVERY_MS, PRIMARY_SILENT_MS};
use crate::pressure::Endpoints;
use crate::replication::{Command, Shared};

/// Why a connection closed. Only logged.
pub(crate) type CloseReason = Box<dyn std::error::Error + Send + Sync>;

pub(super) const SHUTTING_DOWN: &str = "the process is shutting down";

/// The framing of peer messages.
pub(super) fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .max_frame_length(PEER_MESSAGE_BYTES)
        .new_codec()
}

/// Runs the connection until it closes, and notifies the driver when it opens and closes.
/// `certified` holds the names in the peer's certificate, if it presented one. With `endpoints`, the
/// connection's packet loss is measured once the peer has named itself.
pub async fn run<O, S>(
    context: Arc<PeerContext<O>>,
    stream: S,
    dialed: bool,
    certified: Option<Vec<String>>,
    endpoints: Option<Endpoints>,
) where
    O: Send + 'static,
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let session = context.next_session();
    let (link, commands) = mpsc::unbounded_channel();
    let guard = context.driver.send(Command::Peer {
        session,
        link: link.clone(),
        dialed,
    });
    if guard.is_err() {
        return;
    }
    let (read, write) = tokio::io::split(context.shared.meters.count_traffic(stream));
    let heartbeats = context.shared.meters.heartbeat_timer();
    // A guard, because the dialer may drop this future before it returns.
    let _guard = NotifyOnDrop {
        context: &context,
        end: Some(Command::Input(Input::Closed(session))),
    };
    let timeout = dialed.then(|| Duration::from_millis(PRIMARY_SILENT_MS));
    let reader = Reader::new(&context, session, link, certified)
        .timed_by(&heartbeats)
        .measured_at(endpoints);
    let writer = Writer::new(&context, write, &heartbeats).run(commands);
    let end = tokio::select! {
        end = reader.run(read, timeout) => end,
        end = writer => end,
    };
    if let Err(error) = end {
        tracing::debug!(session = session.0, %error, "peer connection closed");
    }
}

/// Sends a command to the driver when dropped.
struct NotifyOnDrop<'a, O> {
    context: &'a PeerContext<O>,
    end: Option<Command>,
}

impl<O> Drop for NotifyOnDrop<'_, O> {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            // The driver stops only when the process exits.
            let _ = self.context.driver.send(end);
        }
    }
}

/// Logs a reason for closing that an administrator must see, because reconnecting is unlikely to
/// fix it.
fn warn(shared: &Shared, error: impl Into<CloseReason>) -> CloseReason {
    let error = error.into();
    if shared.peers.warning.restart_after(PEER_WARNING_EVERY_MS) {
        tracing::warn!(%error, "closing a peer connection");
    }
    error
}
