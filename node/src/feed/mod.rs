//! The feed's sockets (V12). [`listener`] accepts subscribers and [`source`] serves each of them;
//! [`subscriber`] runs the connections that the replica asks for; [`announcer`] tells a former home
//! of a forced promotion. The decisions are made in [`standby_core::feed`].

mod announcer;
mod client;
mod dial;
mod listener;
mod source;
mod subscriber;
pub mod wire;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use standby_core::feed::{Failure, Offer};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_util::codec::LengthDelimitedCodec;
use tokio_util::sync::CancellationToken;

pub use self::client::Client;
use crate::peers::PeerContext;
use crate::replication::{Clock, Command, FeedShared, Notification};

/// The node state that feed connections use.
pub struct FeedContext<O> {
    /// What the feed shares with the peer connections.
    pub node: Arc<PeerContext<O>>,
    /// The name of the client protocol.
    pub interface: &'static str,
    /// The address of the feed port.
    pub address: SocketAddr,
    /// The directory with the credential for other sites.
    pub site_dir: Option<PathBuf>,
    /// The process clock.
    pub clock: Clock,
}

impl<O: Send + 'static> FeedContext<O> {
    /// Starts the feed's tasks. Subscribers are served on the current runtime, which keeps that work
    /// off the commit path. This node's own subscription must run on the driver's thread, like a
    /// connection to a primary.
    pub fn start(self, driver_thread: &Handle, shutdown: &CancellationToken) {
        let context = Arc::new(self);
        let (outputs, inbox) = mpsc::unbounded_channel();
        context.send(Command::Notification(Notification::FeedStarted(outputs)));
        driver_thread.spawn(subscriber::run(Arc::clone(&context), inbox));
        let listener = listener::run(Arc::clone(&context));
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(listener));
        tokio::spawn(announcer::run(context));
    }

    fn feed(&self) -> &FeedShared {
        &self.node.shared.feed
    }

    fn send(&self, command: Command) {
        // The driver stops only when the process exits.
        let _ = self.node.driver.send(command);
    }

    fn report_now(&self) {
        self.send(Command::Notification(Notification::FeedChanged));
    }

    /// What the replica can offer now. The driver never blocks, so it answers promptly.
    async fn offer(&self) -> Result<Offer, Failure> {
        let (reply, offer) = oneshot::channel();
        self.send(Command::Offer(reply));
        let offer = offer.await;
        offer.map_err(|_| Failure::unreachable("the process is shutting down"))
    }
}

/// The framing of feed messages of up to `max_bytes`.
fn codec(max_bytes: usize) -> LengthDelimitedCodec {
    let mut builder = LengthDelimitedCodec::builder();
    builder.max_frame_length(max_bytes).new_codec()
}
