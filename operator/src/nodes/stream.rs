//! The heartbeat stream to one node: orders down, reports up. It measures and passes on; what a
//! silence or a refusal means is decided in the core.

mod connection;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use standby_control::session::{self, OperatorSession};
use standby_control::v1;
use standby_core::detect::{Detector, Loss, Thresholds};
use standby_core::{Epoch, Micros};
use standby_operator_core::observe::{NodeReport, Stream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument, debug, info, info_span, warn};

use crate::clock::Clock;
use crate::context::Key;
use crate::limits::{NODE_RETRY_MAX_MS, NODE_RETRY_MIN_MS, NODE_SESSION_TIMEOUT_MS, ms};
use crate::nodes::convert;
use crate::nodes::tls::{IdentityError, OperatorTls};

/// Whom to dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The pod's name: what its certificate must carry.
    pub pod: String,
    /// The pod object.
    pub uid: String,
    /// host:port of its control port.
    pub address: String,
}

/// What the node shall know. Sent whenever it changes, and at the start of every session.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Orders {
    /// The recorded view and where everybody is.
    pub push: Option<Arc<v1::PushView>>,
    /// Step down in this epoch.
    pub step_down: Option<Epoch>,
}

/// What has been measured and heard.
#[derive(Debug)]
struct Heard {
    detector: Detector,
    refused: bool,
    report: Option<NodeReport>,
}

/// A running stream. Dropping it ends it.
#[derive(Debug)]
pub struct NodeStream {
    target: Target,
    ping: Duration,
    heard: Arc<Mutex<Heard>>,
    orders: watch::Sender<Orders>,
    _stop: DropGuard,
}

/// What every stream of a cluster shares.
#[derive(Clone)]
pub struct Common {
    /// Whose nodes they are.
    pub key: Key,
    /// The monotonic clock.
    pub clock: Clock,
    /// Woken by every report that is news, and by every loss that counts at once.
    pub wake: Arc<Notify>,
    /// The identity to show; streams wait until there is one.
    pub tls: watch::Receiver<Option<Arc<OperatorTls>>>,
    /// How often the node is asked.
    pub ping: Duration,
    /// Where streams run.
    pub runtime: Handle,
}

impl NodeStream {
    /// Starts a stream.
    #[must_use]
    pub fn start(target: Target, common: Common) -> Self {
        let heard = Heard {
            detector: Detector::new(common.clock.now(), interval(&common)),
            refused: false,
            report: None,
        };
        Self::with(target, common, heard)
    }

    /// The same stream with another interval. What was heard stays. Silence is counted anew: measured by
    /// quicker heartbeats, the pause between two slow ones would be a loss.
    #[must_use]
    pub fn remade(&self, common: Common) -> Self {
        let detector = Detector::new(common.clock.now(), interval(&common));
        let (refused, report) = {
            let heard = self.heard.lock();
            (heard.refused, heard.report.clone())
        };
        let heard = Heard {
            detector,
            refused,
            report,
        };
        Self::with(self.target.clone(), common, heard)
    }

    fn with(target: Target, common: Common, heard: Heard) -> Self {
        let (heard, ping) = (Arc::new(Mutex::new(heard)), common.ping);
        let (orders, ordered) = watch::channel(Orders::default());
        let stop = CancellationToken::new();
        let task = Task {
            target: target.clone(),
            common,
            heard: heard.clone(),
            orders: ordered,
            established: false,
        };
        let (namespace, cluster) = (&task.common.key.namespace, &task.common.key.name);
        let span = info_span!("stream", %namespace, %cluster, pod = %target.pod);
        let stopped = stop.clone();
        let runtime = task.common.runtime.clone();
        runtime.spawn(
            async move {
                tokio::select! {
                    () = task.run() => {}
                    () = stopped.cancelled() => {}
                }
            }
            .instrument(span),
        );
        Self {
            target,
            ping,
            heard,
            orders,
            _stop: stop.drop_guard(),
        }
    }

    /// Whom it dials.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// How often the node is asked.
    #[must_use]
    pub fn ping(&self) -> Duration {
        self.ping
    }

    /// Tells the node something, now and after every reconnect.
    pub fn order(&self, orders: Orders) {
        self.orders.send_if_modified(|current| {
            let changed = *current != orders;
            *current = orders;
            changed
        });
    }

    /// How the stream is, and the last report.
    #[must_use]
    pub fn state(&self, now: Micros, thresholds: &Thresholds) -> (Stream, Option<NodeReport>) {
        let heard = self.heard.lock();
        let stream = if heard.refused {
            Stream::Lost(Loss::Refused)
        } else {
            heard
                .detector
                .lost(now, thresholds)
                .map_or(Stream::Alive, Stream::Lost)
        };
        (stream, heard.report.clone())
    }

    /// The epoch of the view that the node last said to have adopted.
    #[must_use]
    pub fn adopted(&self) -> Option<Epoch> {
        self.heard.lock().report.as_ref().map(NodeReport::epoch)
    }

    /// When it will be lost if nothing arrives; none when it is lost already.
    #[must_use]
    pub fn lost_at(&self, now: Micros, thresholds: &Thresholds) -> Option<Micros> {
        let heard = self.heard.lock();
        let lost = heard.refused || heard.detector.lost(now, thresholds).is_some();
        (!lost).then(|| heard.detector.lost_at(thresholds))
    }
}

fn interval(common: &Common) -> Micros {
    Micros(u64::try_from(common.ping.as_micros()).unwrap_or(u64::MAX))
}

struct Task {
    target: Target,
    common: Common,
    heard: Arc<Mutex<Heard>>,
    orders: watch::Receiver<Orders>,
    /// The last session stood.
    established: bool,
}

impl Task {
    async fn run(mut self) {
        let mut pause = ms(NODE_RETRY_MIN_MS);
        // Told once, and not at every attempt.
        let mut told = String::new();
        loop {
            self.established = false;
            let Some(tls) = self.identity().await else {
                return;
            };
            match self.session(&tls).await {
                Ok(()) => debug!("the session ended"),
                Err(error) => {
                    if self.established {
                        told.clear();
                    }
                    let why = error.to_string();
                    if told != why {
                        warn!(error = %why, "no session with the node");
                        told = why;
                    }
                    if error.refused() {
                        let first = !std::mem::replace(&mut self.heard.lock().refused, true);
                        if first {
                            info!(epoch = self.epoch(), "the node refuses connections");
                            self.common.wake.notify_one();
                        }
                    }
                }
            }
            // A session that stood and broke is dialled anew almost at once: a refusal then tells of a
            // dead process within milliseconds.
            if self.established {
                pause = ms(NODE_RETRY_MIN_MS);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(ms(NODE_RETRY_MAX_MS));
        }
    }

    /// The epoch the node was told last; 0 before the first view.
    fn epoch(&self) -> u64 {
        let orders = self.orders.borrow();
        let view = orders.push.as_ref().and_then(|push| push.view.as_ref());
        view.map_or(0, |view| view.epoch)
    }

    /// Waits for an identity; none when there will never be one.
    async fn identity(&mut self) -> Option<Arc<OperatorTls>> {
        let known = self.common.tls.wait_for(Option::is_some).await.ok()?;
        known.clone()
    }

    async fn session(&mut self, tls: &OperatorTls) -> Result<(), SessionError> {
        let connection = Box::pin(connection::open(&self.target, tls)).await?;
        self.exchange(connection).await
    }

    /// Orders down, reports up, until either end has enough.
    async fn exchange<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        connection: OperatorSession<IO>,
    ) -> Result<(), SessionError> {
        let mut sender = Sender::new(connection);
        // The first order goes out at once: a failover must not wait for a round trip.
        self.orders.mark_unchanged();
        let first = self.orders.borrow().clone();
        sender.tell(&first)?;
        let mut ticks = tokio::time::interval(self.common.ping);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let silence_max = ms(NODE_SESSION_TIMEOUT_MS).max(self.common.ping * 2);
        let mut arrived = Instant::now();
        loop {
            tokio::select! {
                report = sender.node.hear() => {
                    let Some(report) = report? else { return Ok(()) };
                    arrived = Instant::now();
                    if !std::mem::replace(&mut self.established, true) {
                        self.heard.lock().detector.reconnected();
                    }
                    self.heard(report, sender.asked)?;
                }
                changed = self.orders.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    let orders = self.orders.borrow_and_update().clone();
                    sender.tell(&orders)?;
                }
                _ = ticks.tick() => {
                    if arrived.elapsed() > silence_max {
                        return Err(SessionError::Timeout);
                    }
                    sender.ping()?;
                }
            }
        }
    }

    fn heard(&self, report: v1::Report, asked: u64) -> Result<(), SessionError> {
        let now = self.common.clock.now();
        let regular = report.answers != 0 && report.answers == asked;
        let report = convert::report(report, &self.target.uid, now)?;
        let news = {
            let mut heard = self.heard.lock();
            let lost = std::mem::replace(&mut heard.refused, false);
            heard.detector.heard(now, regular);
            let news = lost
                || heard
                    .report
                    .as_ref()
                    .is_none_or(|before| report.differs_significantly(before));
            heard.report = Some(report);
            news
        };
        if news {
            self.common.wake.notify_one();
        }
        Ok(())
    }
}

/// A session, and which order was the last.
struct Sender<IO> {
    node: OperatorSession<IO>,
    sequence: u64,
    /// The last ping.
    asked: u64,
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Sender<IO> {
    fn new(node: OperatorSession<IO>) -> Self {
        Self {
            node,
            sequence: 0,
            asked: 0,
        }
    }

    fn ping(&mut self) -> Result<(), SessionError> {
        self.send(v1::order::Order::Ping(v1::Ping {}))?;
        self.asked = self.sequence;
        Ok(())
    }

    /// What does not fit ends the session: an order left out would never be sent again, and the next
    /// session begins with everything the node has to know.
    fn tell(&mut self, orders: &Orders) -> Result<(), SessionError> {
        let view = orders.push.as_ref();
        let view = view.map(|push| v1::order::Order::PushView((**push).clone()));
        let step_down = orders.step_down;
        let step_down =
            step_down.map(|epoch| v1::order::Order::StepDown(v1::StepDown { epoch: epoch.0 }));
        for order in view.into_iter().chain(step_down) {
            self.send(order)?;
        }
        if orders.push.is_none() {
            self.ping()?;
        }
        Ok(())
    }

    fn send(&mut self, order: v1::order::Order) -> Result<(), SessionError> {
        self.sequence += 1;
        let order = v1::Order {
            sequence: self.sequence,
            order: Some(order),
        };
        Ok(self.node.tell(&order)?)
    }
}

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("cannot connect: {0}")]
    Connect(#[from] io::Error),
    #[error("no TLS: {0}")]
    Handshake(io::Error),
    #[error("{0}")]
    Identity(#[from] IdentityError),
    #[error("the pod's name is no name of a server: {0}")]
    Name(#[from] rustls_pki_types::InvalidDnsNameError),
    #[error("{0}")]
    Session(#[from] session::SessionError),
    #[error("{0}")]
    Report(#[from] convert::ReportError),
    #[error("no answer in time")]
    Timeout,
}

impl SessionError {
    /// Whether the other side's kernel said that nothing listens there.
    fn refused(&self) -> bool {
        matches!(self, Self::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}
