//! Accepts followers on the peer port. A peer must present a node certificate of this cluster; a
//! client certificate is rejected.

use std::sync::Arc;

use standby_core::identity;
use standby_interface::{Slot, Slots, accept, rate_limited};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::network::Accept;
use super::{PeerContext, connection};
use crate::limits::{HANDSHAKES_MAX, PEER_CONNECTIONS_MAX};
use crate::pressure::Endpoints;
use crate::tls::authenticate;

/// Accepts connections until `shutdown`.
pub async fn run<O: Send + 'static, A: Accept>(
    context: Arc<PeerContext<O>>,
    listener: A,
    shutdown: CancellationToken,
) {
    let handshakes = Slots::new(HANDSHAKES_MAX);
    let slots = Arc::new(Semaphore::new(PEER_CONNECTIONS_MAX));
    let next = || accept("peer", || listener.accept());
    while let Some(stream) = shutdown.run_until_cancelled(next()).await {
        let endpoints = A::endpoints(&stream);
        let handshake = handshakes
            .acquire(endpoints.map(Endpoints::remote_ip))
            .await;
        let context = Arc::clone(&context);
        let slots = Arc::clone(&slots);
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
            serve(context, stream, endpoints, handshake, &slots).await;
        }));
    }
}

async fn serve<O, S>(
    context: Arc<PeerContext<O>>,
    stream: S,
    endpoints: Option<Endpoints>,
    handshake: Slot,
    slots: &Semaphore,
) where
    O: Send + 'static,
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let rejection = "rejected a peer connection";
    let tls = context.tls.as_ref();
    let peer = authenticate(tls, stream, handshake, &[identity::NODE], rejection).await;
    let Some((stream, names)) = peer else { return };
    let Ok(_slot) = slots.try_acquire() else {
        return rate_limited!(tracing::warn!(
            limit = PEER_CONNECTIONS_MAX,
            "too many peer connections"
        ));
    };
    connection::run(context, stream, false, names, endpoints).await;
}
