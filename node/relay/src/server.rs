//! Starts the relay's tasks, accepts clients, and shuts down.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use standby_slots::{Slots, accept};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::Access;
use crate::connection::Route;
use crate::kernel::Kernel;
use crate::limits::{
    CPU_CHECK_INTERVAL, FLOW_CHECK_INTERVAL, GRADUAL_STOP_TIMEOUT_MIN_MS, LAST_NOTICE,
    MEMBER_HOLD_MIN, SHUTDOWN_DELAY,
};
use crate::metrics::Reason;
use crate::options::Options;
use crate::probe::Probes;
use crate::state::State;
use crate::{connection, discovery, pipe, watcher};

/// The relay's open ports.
#[derive(Debug)]
pub struct Listeners {
    /// The port of `--listen`.
    pub clients: TcpListener,
    /// The port of `--read-listen`.
    pub readers: Option<TcpListener>,
    /// The port of `--zeo-listen`.
    pub zeo_clients: Option<TcpListener>,
    /// The ports of `--member-listen`, of which there are none or three.
    pub members: Vec<TcpListener>,
    /// The port of `--probe-listen`.
    pub probes: Option<TcpListener>,
}

/// Relays clients until `terminate` has resolved and they have left, or the
/// shutdown timeout has passed. It needs a single-threaded runtime of its own; dropping that closes
/// the remaining connections.
pub async fn serve<K: Kernel>(
    options: &Options,
    listeners: Listeners,
    kernel: K,
    terminate: impl Future<Output = ()>,
) -> io::Result<()> {
    let state = Arc::new(State::new(
        options.cluster_id.clone(),
        options.memory_limit,
        !listeners.members.is_empty(),
    ));
    let connections_max = options.max_connections as usize;
    state.count(|metrics| metrics.connections_limit = connections_max);
    let terminating = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.spawn(watcher::run(Arc::clone(&state), is_behind_service(options)));
    let (requests, responses) = (Arc::clone(&state), Arc::clone(&state));
    tasks.spawn(async move { requests.request_turns.renew().await });
    tasks.spawn(async move { responses.response_turns.renew().await });
    tasks.spawn(watch_cpu(Arc::clone(&state), kernel));
    tasks.spawn(watch_flows::<K>(Arc::clone(&state)));
    for (index, seed) in options.nodes.iter().enumerate() {
        tasks.spawn(discovery::run(Arc::clone(&state), index, seed.clone()));
    }
    if let Some(path) = options.nodes_file.clone() {
        let index = options.nodes.len();
        tasks.spawn(discovery::follow_file(Arc::clone(&state), index, path));
    }
    if let Some(listener) = listeners.probes {
        let probes = Probes::new(Arc::clone(&state), terminating.clone());
        tasks.spawn(probes.start(listener)?);
    }
    let clients = Clients {
        options,
        state,
        slots: Slots::new(connections_max),
        tasks: TaskTracker::new(),
    };
    let shut_down = async {
        terminate.await;
        terminating.cancel();
        clients.drain().await;
    };
    let members = listeners.members.into_iter().enumerate();
    let members =
        members.map(|(index, port)| clients.serve_port(Some(port), Access::Member(index), None));
    let zeo_port = options.zeo_listen.map(|address| address.port());
    let accept_all = async {
        tokio::join!(
            futures::future::join_all(members),
            clients.serve_port(Some(listeners.clients), Access::ReadWrite, None),
            clients.serve_port(listeners.zeo_clients, Access::ReadWrite, zeo_port),
            clients.serve_port(listeners.readers, Access::ReadOnly, None),
        )
    };
    tokio::select! {
        _ = accept_all => {}
        () = shut_down => {}
    }
    Ok(())
}

/// A sidecar listens on loopback.
fn is_behind_service(options: &Options) -> bool {
    !options.listen.ip().is_loopback()
}

async fn watch_cpu(state: Arc<State>, mut kernel: impl Kernel) {
    let mut last = Instant::now();
    loop {
        sleep(CPU_CHECK_INTERVAL).await;
        let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed();
        if let Some(reading) = kernel.cpu(elapsed) {
            state.record_cpu(reading);
        }
    }
}

async fn watch_flows<K: Kernel>(state: Arc<State>) {
    loop {
        sleep(FLOW_CHECK_INTERVAL).await;
        state.flows.check::<K>().await;
    }
}

struct Clients<'a> {
    options: &'a Options,
    state: Arc<State>,
    /// A client counts as identified once it has sent anything.
    slots: Slots,
    tasks: TaskTracker,
}

impl Clients<'_> {
    /// Accepts the clients of one port, until it turns out to belong to the other interface. Then the
    /// port closes, because the application that shares a sidecar's pod may need it. Only
    /// `--zeo-listen` has a `port`, as in [`Route`].
    async fn serve_port(&self, listener: Option<TcpListener>, access: Access, port: Option<u16>) {
        let Some(listener) = listener else { return };
        let is_unneeded = async {
            let serves_zeo = self.options.zeo_listen?.port() == self.state.client_port().await;
            let is_for_etcd = port.is_none() && access != Access::ReadOnly;
            (serves_zeo == is_for_etcd).then_some(())
        };
        tokio::select! {
            () = self.accept(&listener, access, port) => {}
            Some(()) = is_unneeded => {}
        }
    }

    async fn accept(&self, listener: &TcpListener, access: Access, port: Option<u16>) {
        let mut route = Route {
            access,
            port,
            // The start is random, or the first reader on every host would go to the same replica.
            rotation: usize::try_from(RandomState::new().hash_one(()) >> 32).unwrap_or_default(),
            hold_timeout: Duration::from_millis(self.options.hold_timeout_ms.into()),
        };
        if matches!(access, Access::Member(_)) {
            route.hold_timeout = route.hold_timeout.max(MEMBER_HOLD_MIN);
        }
        loop {
            route.rotation = route.rotation.wrapping_add(1);
            let (client, address) = accept("client", || listener.accept()).await;
            self.admit(client, address.ip(), route).await;
            // A held connection takes more memory than a relayed one. Yielding lets each connection
            // of a burst reach its node before more are accepted.
            tokio::task::yield_now().await;
        }
    }

    async fn admit(&self, client: TcpStream, source: IpAddr, route: Route) {
        let Some(slot) = self.slots.try_acquire(Some(source)).await else {
            if self.state.count_rejection(Reason::Limit) {
                tracing::warn!(
                    limit = self.options.max_connections,
                    "resetting a connection: --max-connections is reached"
                );
            }
            return pipe::reset(&client);
        };
        let state = Arc::clone(&self.state);
        state.count(|metrics| {
            metrics.accepted += 1;
            metrics.connections += 1;
        });
        self.tasks.spawn(async move {
            connection::serve(&state, client, &slot, route).await;
            state.count(|metrics| metrics.connections -= 1);
        });
    }

    /// Waits until the clients have left. New ones are still accepted meanwhile.
    async fn drain(&self) {
        tracing::info!(connections = self.tasks.len(), "termination requested");
        let drained = async {
            if is_behind_service(self.options) {
                if self.options.shutdown_timeout_ms >= GRADUAL_STOP_TIMEOUT_MIN_MS {
                    self.state.gradual_stop.cancel();
                }
                sleep(SHUTDOWN_DELAY).await;
                // By now the Service leads to this relay's successor.
                self.state.announce_stop();
            }
            self.tasks.close();
            self.tasks.wait().await;
        };
        let limit = Duration::from_millis(self.options.shutdown_timeout_ms.into());
        let notice = LAST_NOTICE.min(limit / 2);
        if timeout(limit.saturating_sub(notice), drained)
            .await
            .is_err()
        {
            // Even without a successor, watches must end in order, or quiet ones could not resume.
            self.state.announce_stop();
            self.tasks.close();
            // After a timeout, the log line below reports the connections that are left.
            let _ = timeout(notice, self.tasks.wait()).await;
        }
        tracing::info!(connections = self.tasks.len(), "relay stopped");
    }
}
