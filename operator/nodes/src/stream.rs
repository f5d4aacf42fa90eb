//! The heartbeat stream to one node: the I/O around the core's [`Session`] and [`NodeLink`].

mod connection;
mod pacing;
mod task;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use standby_control::session::{self, OperatorSession};
use standby_control::v1;
use standby_core::detect::Thresholds;
use standby_core::{Epoch, Micros};
use standby_operator_core::model::{NodeReport, NodeRole, Stream};
use standby_operator_core::reconciler::{self, Command, NodeLink, Requeue, Session};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, debug, info, info_span, warn};

use self::pacing::Pacing;
pub use self::task::{TaskReport, TaskStream};
use crate::clock::{Clock, duration, ms};
use crate::containment::{Panic, contain};
use crate::convert;
use crate::tls::{IdentityError, OperatorTls};

/// The current commands for one node.
pub type Commands = reconciler::Commands<Arc<v1::PushView>>;

/// The pod to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The pod's name, which its certificate must contain.
    pub pod: String,
    /// The pod's UID.
    pub uid: String,
    /// The `ip:port` of its control port.
    pub address: String,
}

/// Parameters shared by all streams of a cluster.
#[derive(Clone)]
pub struct StreamConfig {
    /// The cluster's namespace, for the log.
    pub namespace: String,
    /// The cluster's name, for the log.
    pub cluster: String,
    /// The monotonic clock.
    pub clock: Clock,
    /// Notified when a report differs significantly from the last one, or a connection is refused.
    pub wake: Arc<Notify>,
    /// The TLS identity. The stream waits until there is one.
    pub tls: watch::Receiver<Option<Arc<OperatorTls>>>,
    /// The interval between pings.
    pub heartbeat: Micros,
    /// The runtime on which the stream runs.
    pub runtime: Handle,
}

/// The handle of a running stream. Dropping it stops the stream.
#[derive(Debug)]
pub struct NodeStream {
    target: Target,
    heartbeat: Micros,
    link: Arc<Mutex<NodeLink>>,
    commands: watch::Sender<Commands>,
    _task: AbortOnDropHandle<()>,
}

impl NodeStream {
    /// Starts a stream.
    #[must_use]
    pub fn start(target: Target, config: StreamConfig) -> Self {
        let link = NodeLink::new(config.heartbeat, config.clock.now());
        Self::spawn(target, config, link)
    }

    /// Starts a stream to the same pod with a different heartbeat interval, keeping the last report.
    #[must_use]
    pub fn restarted(&self, config: StreamConfig) -> Self {
        let now = config.clock.now();
        let link = self.link.lock().with_heartbeat(config.heartbeat, now);
        Self::spawn(self.target.clone(), config, link)
    }

    fn spawn(target: Target, config: StreamConfig, link: NodeLink) -> Self {
        let namespace = &config.namespace;
        let cluster = &config.cluster;
        let span = info_span!("stream", %namespace, %cluster, pod = %target.pod);
        let runtime = config.runtime.clone();
        let heartbeat = config.heartbeat;
        let link = Arc::new(Mutex::new(link));
        let (commands, receiver) = watch::channel(Commands::default());
        let mut task = Task {
            target: target.clone(),
            config,
            session: Session::new(heartbeat),
            link: link.clone(),
            commands: receiver,
            pacing: Pacing::default(),
        };
        let run = async move { task.run().await };
        Self {
            target,
            heartbeat,
            link,
            commands,
            _task: AbortOnDropHandle::new(runtime.spawn(run.instrument(span))),
        }
    }

    /// The pod that the stream connects to.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The interval between pings.
    #[must_use]
    pub fn heartbeat(&self) -> Micros {
        self.heartbeat
    }

    /// Sets the commands, which are sent now if they changed and again after every reconnect.
    pub fn set_commands(&self, commands: Commands) {
        self.commands.send_if_modified(|current| {
            let changed = *current != commands;
            *current = commands;
            changed
        });
    }

    /// Stops commanding the node. The stream goes on pinging it.
    pub fn withdraw_commands(&self) {
        self.set_commands(Commands::default());
    }

    /// Whether the node is reachable, and its last report.
    #[must_use]
    pub fn state(&self, now: Micros, thresholds: &Thresholds) -> (Stream, Option<NodeReport>) {
        let link = self.link.lock();
        (link.state(now, thresholds), link.report().cloned())
    }

    /// The epoch of the view that the node last reported.
    #[must_use]
    pub fn adopted(&self) -> Option<Epoch> {
        self.link.lock().report().map(NodeReport::epoch)
    }

    /// When the node will count as lost if no report arrives, or `None` if it is lost already.
    #[must_use]
    pub fn lost_at(&self, now: Micros, thresholds: &Thresholds) -> Option<Micros> {
        self.link.lock().lost_at(now, thresholds)
    }
}

/// Sleeps until the requeue time, or until a stream that was alive is lost.
pub async fn sleep_until_due(
    requeue: &Requeue,
    streams: &BTreeMap<String, NodeStream>,
    clock: Clock,
) {
    let deadline = clock.now().plus(requeue.after);
    loop {
        let now = clock.now();
        let alive = requeue.alive.iter().filter_map(|name| streams.get(name));
        let lost_at = alive.map(|stream| stream.lost_at(now, &requeue.thresholds));
        let Some(sleep) = Requeue::sleep_time(deadline, lost_at, now) else {
            return;
        };
        tokio::time::sleep(ms(sleep.as_millis())).await;
    }
}

/// The task behind a [`NodeStream`].
struct Task {
    target: Target,
    config: StreamConfig,
    session: Session,
    link: Arc<Mutex<NodeLink>>,
    commands: watch::Receiver<Commands>,
    /// It outlasts the connection, so that a node cannot shed its charges by reconnecting.
    pacing: Pacing,
}

impl Task {
    async fn run(&mut self) {
        // A repeated error is logged once, not on every attempt.
        let mut last_error = String::new();
        while let Some(tls) = self.identity().await {
            let ended = contain(self.connect(&tls)).await;
            match ended.unwrap_or_else(|panic| Err(panic.into())) {
                Ok(()) => debug!("the session was closed"),
                Err(error) => {
                    let message = error.to_string();
                    // Every pod refuses connections until its node listens. The next line reports that.
                    let is_new = self.session.is_established() || last_error != message;
                    if is_new && !error.is_refused() {
                        if error.is_routine() {
                            info!(error = %message, "no session with the node");
                        } else {
                            warn!(error = %message, "no session with the node");
                        }
                        last_error = message;
                    }
                    if error.is_refused() && self.link.lock().on_refused() {
                        info!(epoch = self.pushed_epoch(), "the node refuses connections");
                        self.config.wake.notify_one();
                    }
                }
            }
            tokio::time::sleep(duration(self.session.on_disconnected())).await;
        }
    }

    /// The epoch of the view in the current commands, or 0 if there is none.
    fn pushed_epoch(&self) -> u64 {
        let commands = self.commands.borrow();
        let view = commands.push.as_ref().and_then(|push| push.view.as_ref());
        view.map_or(0, |view| view.epoch)
    }

    /// Waits for the TLS identity. Returns `None` if the actor exits first.
    async fn identity(&mut self) -> Option<Arc<OperatorTls>> {
        let known = self.config.tls.wait_for(Option::is_some).await.ok()?;
        known.clone()
    }

    /// Opens a connection and uses it until it closes.
    async fn connect(&mut self, tls: &OperatorTls) -> Result<(), SessionError> {
        let connection = Box::pin(connection::open(&self.target, tls)).await?;
        self.exchange(connection).await
    }

    /// Sends commands and pings and receives reports until either side closes the connection.
    async fn exchange<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        mut node: OperatorSession<IO>,
    ) -> Result<(), SessionError> {
        self.session.on_connected(self.config.clock.now());
        let mut has_pushed = self.send_commands(&mut node)?;
        let mut ticks = tokio::time::interval(duration(self.config.heartbeat));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                report = node.recv() => {
                    let Some(report) = report? else { return Ok(()) };
                    self.pacing.charge(&report).await;
                    self.on_report(report)?;
                }
                changed = self.commands.changed() => {
                    if changed.is_err() || (has_pushed && self.is_withdrawn_from_primary()) {
                        return Ok(());
                    }
                    has_pushed |= self.send_commands(&mut node)?;
                }
                _ = ticks.tick() => {
                    let now = self.config.clock.now();
                    let must_retry = self.link.lock().take_retry(now);
                    if must_retry {
                        has_pushed |= self.send_commands(&mut node)?;
                    }
                    let ping = self.session.on_heartbeat(now);
                    let (sequence, ping) = ping.ok_or(SessionError::Timeout)?;
                    node.send(&encode(sequence, ping))?;
                }
            }
        }
    }

    /// Whether a primary must no longer rely on this operator to announce its replacement. It does so for as
    /// long as a session that has pushed a view stays open.
    fn is_withdrawn_from_primary(&self) -> bool {
        let link = self.link.lock();
        let role = link.report().map(|report| report.role);
        role == Some(NodeRole::Primary) && self.commands.borrow().push.is_none()
    }

    /// Returns whether the commands included a view.
    ///
    /// Fails, which closes the connection, if the send buffer is full. A dropped command would never be sent again,
    /// whereas the next connection starts with the current commands.
    fn send_commands<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        node: &mut OperatorSession<IO>,
    ) -> Result<bool, SessionError> {
        let commands = self.commands.borrow_and_update().clone();
        for (sequence, command) in self.session.messages(&commands) {
            node.send(&encode(sequence, command))?;
        }
        Ok(commands.push.is_some())
    }

    fn on_report(&mut self, report: v1::Report) -> Result<(), SessionError> {
        let now = self.config.clock.now();
        let arrival = self.session.on_report(report.answers, now);
        let report = convert::report(report, &self.target.uid, now)?;
        let significant = self.link.lock().on_report(report, arrival);
        if significant {
            self.config.wake.notify_one();
        }
        Ok(())
    }
}

fn encode(sequence: u64, command: Command<Arc<v1::PushView>>) -> v1::Order {
    let order = match command {
        Command::PushView(push) => v1::order::Order::PushView((*push).clone()),
        Command::StepDown(epoch) => v1::order::Order::StepDown(v1::StepDown { epoch: epoch.0 }),
        Command::Ping => v1::order::Order::Ping(v1::Ping {}),
    };
    v1::Order {
        sequence,
        order: Some(order),
    }
}

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("cannot connect: {0}")]
    Connect(#[from] io::Error),
    #[error("TLS handshake failed: {0}")]
    Handshake(io::Error),
    #[error("{0}")]
    Identity(#[from] IdentityError),
    #[error("the pod's name is not a valid TLS server name: {0}")]
    Name(#[from] rustls_pki_types::InvalidDnsNameError),
    #[error("{0}")]
    Session(#[from] session::SessionError),
    #[error("{0}")]
    Report(#[from] convert::ReportError),
    #[error("internal error: {0}")]
    Panic(#[from] Panic),
    #[error("timed out")]
    Timeout,
}

impl SessionError {
    /// Whether the node's kernel reported that no process listens on the port.
    fn is_refused(&self) -> bool {
        matches!(self, Self::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether only the connection has failed, as it does whenever a pod starts or stops. If that
    /// matters, the status and an Event say so, and the log needs no warning.
    fn is_routine(&self) -> bool {
        match self {
            Self::Connect(_) => true,
            // A rejected certificate also arrives here, as invalid data.
            Self::Handshake(error) | Self::Session(session::SessionError::Io(error)) => matches!(
                error.kind(),
                io::ErrorKind::UnexpectedEof
                    | io::ErrorKind::ConnectionReset
                    | io::ErrorKind::BrokenPipe
            ),
            _ => false,
        }
    }
}
