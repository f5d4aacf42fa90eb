//! The simulated implementation of the peer network traits. It adds what turmoil omits: connecting
//! to an unreachable host hangs instead of being refused, and connections to vanished peers time
//! out, as the real socket options make them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use turmoil::net::{TcpListener, TcpStream};

use crate::limits::{PEER_KEEPALIVE_MS, PEER_KEEPALIVES_MAX};
use crate::peers::network::{Accept, Dial};

/// The simulated peer port.
pub const PEER_PORT: u16 = 2380;
/// Idle time after which TCP keepalive has detected a vanished peer.
const IDLE_MS: u64 = PEER_KEEPALIVE_MS * (1 + PEER_KEEPALIVES_MAX as u64);

/// A connection times out when sent data stays unread this long. Shorter than the real timeout, to
/// keep the tests fast.
pub const DEAD_AFTER_MS: u64 = 15_000;

/// Interval between a connection's liveness checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Bytes that one endpoint has sent and read.
#[derive(Clone, Copy, Default)]
struct ByteCounts {
    sent: u64,
    taken: u64,
}

#[derive(Default)]
struct LinkTable {
    /// Partitioned directions, as `(from, to)` host names.
    partition: BTreeSet<(String, String)>,
    /// Hosts that are up but refuse connections.
    refusing: BTreeSet<String>,
    /// Receive rate of throttled hosts, in bytes per millisecond.
    slow: BTreeMap<String, usize>,
    /// Open connection endpoints, by local and remote address.
    endpoints: BTreeMap<(SocketAddr, SocketAddr), ByteCounts>,
}

/// The shared state of all links.
#[derive(Clone, Default)]
pub struct Links(Arc<Mutex<LinkTable>>);

impl Links {
    /// Drops everything that `from` sends to `to`.
    pub fn partition(&self, from: &str, to: &str) {
        self.0.lock().partition.insert((from.into(), to.into()));
    }

    /// Heals both directions.
    pub fn heal(&self, one: &str, other: &str) {
        let mut known = self.0.lock();
        known.partition.remove(&(one.into(), other.into()));
        known.partition.remove(&(other.into(), one.into()));
    }

    /// Sets whether the host refuses connections, as it does while its process is down.
    pub fn set_refusing(&self, host: &str, refusing: bool) {
        let mut known = self.0.lock();
        if refusing {
            known.refusing.insert(host.into());
        } else {
            known.refusing.remove(host);
        }
    }

    /// Limits the rate at which `host` receives, in bytes per millisecond.
    pub fn slow(&self, host: &str, bytes_per_ms: usize) {
        self.0.lock().slow.insert(host.into(), bytes_per_ms);
    }

    fn is_partitioned(&self, one: &str, other: &str) -> bool {
        let known = self.0.lock();
        let is = |from: &str, to: &str| known.partition.contains(&(from.into(), to.into()));
        is(one, other) || is(other, one)
    }

    fn refuses(&self, host: &str) -> bool {
        self.0.lock().refusing.contains(host)
    }
}

/// The network as one host sees it.
#[derive(Clone)]
pub struct Network {
    me: String,
    links: Links,
    open: Arc<AtomicUsize>,
}

impl Network {
    pub fn new(me: &str, links: &Links, open: &Arc<AtomicUsize>) -> Self {
        Self {
            me: me.into(),
            links: links.clone(),
            open: Arc::clone(open),
        }
    }

    /// Listens for peers.
    pub async fn listen(&self) -> io::Result<Port> {
        Ok(Port {
            listener: TcpListener::bind(("0.0.0.0", PEER_PORT)).await?,
            network: self.clone(),
        })
    }

    fn connection(&self, inner: TcpStream) -> io::Result<Connection> {
        let endpoints = (inner.local_addr()?, inner.peer_addr()?);
        let mut known = self.links.0.lock();
        known.endpoints.insert(endpoints, ByteCounts::default());
        drop(known);
        self.open.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        Ok(Connection {
            inner,
            endpoints,
            network: self.clone(),
            check_timer: Box::pin(tokio::time::sleep(CHECK_INTERVAL)),
            last_message_at: now,
            taken: 0,
            taken_at: now,
            pause: None,
        })
    }
}

impl Dial for Network {
    type Stream = Connection;

    async fn dial(&self, address: &str) -> io::Result<Connection> {
        let (host, _) = address.split_once(':').expect("host and port");
        if self.links.is_partitioned(&self.me, host) {
            // turmoil would refuse immediately, or accept across a one-way partition.
            std::future::pending::<()>().await;
        }
        if self.links.refuses(host) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        self.connection(TcpStream::connect(address.to_owned()).await?)
    }
}

/// A listening peer port.
pub struct Port {
    listener: TcpListener,
    network: Network,
}

impl Accept for Port {
    type Stream = Connection;

    async fn accept(&self) -> io::Result<Connection> {
        let (stream, _) = self.listener.accept().await?;
        self.network.connection(stream)
    }
}

/// A simulated TCP connection.
pub struct Connection {
    inner: TcpStream,
    /// The local and remote addresses.
    endpoints: (SocketAddr, SocketAddr),
    network: Network,
    check_timer: Pin<Box<Sleep>>,
    /// When data last arrived.
    last_message_at: Instant,
    /// Bytes that the peer has read; `taken_at` is when that last changed.
    taken: u64,
    taken_at: Instant,
    /// On a throttled link, the delay before the next read.
    pause: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    fn known(&self) -> MutexGuard<'_, LinkTable> {
        self.network.links.0.lock()
    }

    /// Whether the kernel would time the connection out: sent data stays unread, or keepalive
    /// probes find the peer gone.
    fn is_dead(&mut self) -> bool {
        let own = self.endpoints;
        let other = (self.endpoints.1, self.endpoints.0);
        let known = self.known();
        let sent = known.endpoints.get(&own).copied().unwrap_or_default();
        let remote = known.endpoints.get(&other).copied();
        drop(known);
        let now = Instant::now();
        let taken = remote.map_or(self.taken, |other| other.taken);
        if taken != self.taken || taken == sent.sent {
            (self.taken, self.taken_at) = (taken, now);
        }
        let unanswered =
            remote.is_none() && now - self.last_message_at >= Duration::from_millis(IDLE_MS);
        unanswered || now - self.taken_at >= Duration::from_millis(DEAD_AFTER_MS)
    }
}

impl Connection {
    /// Reads, subject to the host's rate limit.
    fn poll_some(
        &mut self,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let slow = self.known().slow.get(&self.network.me).copied();
        let Some(bytes_per_ms) = slow else {
            return Pin::new(&mut self.inner).poll_read(context, into);
        };
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        let mut part = vec![0; bytes_per_ms.min(into.remaining())];
        let mut part = ReadBuf::new(&mut part);
        let read = ready!(Pin::new(&mut self.inner).poll_read(context, &mut part));
        into.put_slice(part.filled());
        self.pause = Some(Box::pin(tokio::time::sleep(Duration::from_millis(1))));
        Poll::Ready(read)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.known().endpoints.remove(&self.endpoints);
        self.network.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        if let Poll::Ready(read) = self.poll_some(context, into) {
            let received = (into.filled().len() - before) as u64;
            self.last_message_at = Instant::now();
            let own = self.endpoints;
            if let Some(end) = self.known().endpoints.get_mut(&own) {
                end.taken += received;
            }
            return Poll::Ready(read);
        }
        loop {
            ready!(self.check_timer.as_mut().poll(context));
            if self.is_dead() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.check_timer = Box::pin(tokio::time::sleep(CHECK_INTERVAL));
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes));
        if let Ok(written) = &written {
            let own = self.endpoints;
            if let Some(end) = self.known().endpoints.get_mut(&own) {
                end.sent += *written as u64;
            }
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
