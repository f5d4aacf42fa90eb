//! A test server with an in-memory state, on its own loopback port.

use std::net::Ipv4Addr;
use std::sync::Arc;

use standby_etcd::auth::AuthOptions;
use standby_etcd::server::{Endpoint, EndpointTls, EtcdServer, ServerOptions, Traffic};
use standby_etcd::services::node::{MonotonicClock, Node, NodeParts, RequestLimits};
use standby_etcd::state::{EtcdState, Outcome};
use standby_etcd::watch::WatchHub;
use standby_interface::Listener;
use standby_store::engine::MemoryEngine;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::LocalReplication;

/// A running server, stopped on drop.
pub struct LocalServer {
    /// The URL it listens on.
    pub url: String,
    /// Its fake replication, for changing the role.
    pub replication: Arc<LocalReplication<Outcome>>,
    /// The server itself.
    pub server: EtcdServer,
    _shutdown: DropGuard,
}

impl LocalServer {
    /// Starts a server with an empty store.
    pub async fn start() -> Self {
        Self::start_with(ServerOptions::default()).await
    }

    /// Starts a server with an empty store and the given options.
    pub async fn start_with(options: ServerOptions) -> Self {
        Self::start_limited(options, RequestLimits::default()).await
    }

    /// Starts a server with an empty store and the given options and limits.
    pub async fn start_limited(options: ServerOptions, limits: RequestLimits) -> Self {
        let state =
            EtcdState::open(Arc::new(MemoryEngine::default())).expect("open an empty state");
        Self::serve(state, options, limits, None).await
    }

    /// Starts a server with the given state.
    pub async fn start_on(state: EtcdState) -> Self {
        Self::serve(
            state,
            ServerOptions::default(),
            RequestLimits::default(),
            None,
        )
        .await
    }

    /// Starts a server with the given state and settings.
    pub async fn serve(
        mut state: EtcdState,
        options: ServerOptions,
        limits: RequestLimits,
        tls: Option<EndpointTls>,
    ) -> Self {
        let view = state.view();
        let hub = WatchHub::new(view.current_revision());
        hub.limit(view.memory());
        state.set_event_sink(Arc::new(hub.clone()));
        let replication = Arc::new(LocalReplication::start(state));
        let parts = NodeParts {
            replication: Arc::<LocalReplication<Outcome>>::clone(&replication),
            view,
            quota_backend_bytes: None,
            clock: Arc::new(MonotonicClock::start()),
        };
        let mut auth = AuthOptions::default();
        auth.bcrypt_cost = Some(4);
        let node = Node::new(parts, limits, &auth);
        let server = EtcdServer::new(node, hub, options);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("bind a loopback port");
        let address = listener
            .local_addr()
            .expect("a bound socket has an address");
        let shutdown = CancellationToken::new();
        let serving = server.clone();
        let until = shutdown.clone();
        let endpoint = Endpoint {
            tls,
            listener: Listener::Tcp(listener),
            traffic: Traffic::All,
        };
        tokio::spawn(async move {
            serving
                .serve(vec![endpoint], None, until)
                .await
                .expect("metrics are registered once");
        });
        let url = format!("http://{address}");
        Self {
            url,
            replication,
            server,
            _shutdown: shutdown.drop_guard(),
        }
    }
}
