//! The stub operator's control session with one node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use standby_control::session::OperatorSession;
use standby_control::v1;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

/// Capacity of the command queue.
const COMMANDS_QUEUED_MAX: usize = 64;
/// An idle session pings after this long, because a node closes one that is silent for 15 s.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// A control session, which sends commands and keeps the latest report.
pub struct Session {
    commands: mpsc::Sender<v1::Order>,
    reports: watch::Receiver<v1::Report>,
    sequence: AtomicU64,
}

impl Session {
    /// Connects to the control port of the node `name`, in plaintext if `tls` is `None`.
    pub async fn connect(
        address: &str,
        name: &str,
        tls: Option<Arc<ClientConfig>>,
    ) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        let Some(tls) = tls else {
            return Self::begin(OperatorSession::new(stream)).await;
        };
        let name = ServerName::try_from(name.to_owned())?;
        let stream = TlsConnector::from(tls).connect(name, stream).await?;
        Self::begin(OperatorSession::new(stream)).await
    }

    async fn begin<IO>(mut node: OperatorSession<IO>) -> anyhow::Result<Self>
    where
        IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (commands, mut waiting) = mpsc::channel(COMMANDS_QUEUED_MAX);
        let first = node
            .recv()
            .await?
            .context("the session closed before the first report")?;
        let (sender, reports) = watch::channel(first);
        tokio::spawn(async move {
            let mut idle_at = Instant::now() + KEEP_ALIVE;
            loop {
                tokio::select! {
                    report = node.recv() => match report {
                        Ok(Some(report)) => _ = sender.send_replace(report),
                        _ => return,
                    },
                    order = timeout_at(idle_at, waiting.recv()) => {
                        idle_at = Instant::now() + KEEP_ALIVE;
                        let ping = v1::Order {
                            sequence: 0,
                            order: Some(v1::order::Order::Ping(v1::Ping {})),
                        };
                        match order.unwrap_or(Some(ping)) {
                            Some(order) if node.send(&order).is_ok() => {}
                            _ => return,
                        }
                    }
                }
            }
        });
        Ok(Self {
            commands,
            reports,
            sequence: AtomicU64::new(0),
        })
    }

    /// The latest report.
    #[must_use]
    pub fn report(&self) -> v1::Report {
        self.reports.borrow().clone()
    }

    /// Whether the node closed the session, as it does when it exits.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.commands.is_closed()
    }

    /// Requests a report, and returns the sequence number that it will answer.
    pub async fn ping(&self) -> u64 {
        self.send_command(v1::order::Order::Ping(v1::Ping {})).await
    }

    /// Sends a command and returns its sequence number. Send errors are ignored, because a dead node
    /// shows as missing reports.
    pub async fn send_command(&self, order: v1::order::Order) -> u64 {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        let _ = self
            .commands
            .send(v1::Order {
                sequence,
                order: Some(order),
            })
            .await;
        sequence
    }
}
