//! Closes open connections whose client certificate is no longer trusted.
//!
//! TLS verifies a certificate only in the handshake, and connections last for months. So a port
//! registers each accepted chain here, and all of them are verified again whenever its CAs or
//! revocation lists change. Each is verified as of the time of its handshake, so a certificate or
//! CA that has merely expired does not close its connection.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::expiry::{self, InUse};

/// The open connections of a port. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    registry: Arc<Mutex<Registry>>,
}

#[derive(Debug, Default)]
struct Registry {
    /// The latest verifier, or `None` if the CAs and revocation lists have never changed.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    clients: Vec<Weak<Client>>,
}

#[derive(Debug)]
struct Client {
    chain: Vec<CertificateDer<'static>>,
    accepted_at: UnixTime,
    is_withdrawn: AtomicBool,
    reader: AtomicWaker,
}

impl Client {
    fn passes(&self, verifier: &dyn ClientCertVerifier) -> bool {
        let Some((leaf, intermediates)) = self.chain.split_first() else {
            return true;
        };
        let result = verifier.verify_client_cert(leaf, intermediates, self.accepted_at);
        result.is_ok()
    }

    fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Release);
        self.reader.wake();
    }
}

impl Trust {
    /// Makes `stream` fail once `chain`, which its handshake has verified, is no longer trusted.
    pub fn guard<S>(&self, stream: S, chain: Vec<CertificateDer<'static>>) -> Guarded<S> {
        let client = Arc::new(Client {
            chain,
            accepted_at: UnixTime::now(),
            is_withdrawn: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        });
        let mut registry = self.registry.lock();
        // Forget the closed connections before the list has to grow.
        if registry.clients.len() == registry.clients.capacity() {
            registry.clients.retain(|client| client.strong_count() > 0);
        }
        registry.clients.push(Arc::downgrade(&client));
        let verifier = registry.verifier.clone();
        drop(registry);
        // The handshake may have begun before the last change.
        if verifier.is_some_and(|verifier| !client.passes(&*verifier)) {
            client.withdraw();
        }
        Guarded {
            stream,
            client,
            watched: None,
        }
    }

    /// Closes the connections that `verifier` refuses. It checks a signature for each distinct chain,
    /// so call it where blocking is allowed.
    pub fn replace(&self, verifier: &Arc<dyn ClientCertVerifier>) {
        let mut registry = self.registry.lock();
        registry.verifier = Some(Arc::clone(verifier));
        let clients: Vec<_> = registry.clients.iter().filter_map(Weak::upgrade).collect();
        drop(registry);
        let mut verdicts = HashMap::new();
        let mut closed = 0_usize;
        for client in &clients {
            let verdict = verdicts.entry(&client.chain);
            if !*verdict.or_insert_with(|| client.passes(&**verifier)) {
                client.withdraw();
                closed += 1;
            }
        }
        if closed > 0 {
            tracing::warn!(
                closed,
                "closed connections whose certificate is no longer trusted"
            );
        }
    }
}

/// A connection that fails once its client's certificate is withdrawn.
#[derive(Debug)]
pub struct Guarded<S> {
    stream: S,
    client: Arc<Client>,
    watched: Option<Arc<InUse>>,
}

impl<S: Unpin> Guarded<S> {
    /// Also warns before the certificate expires, for a client that may not renew it by itself.
    #[must_use]
    pub fn with_expiry_warning(mut self) -> Self {
        self.watched = self
            .client
            .chain
            .first()
            .and_then(|leaf| expiry::watch(leaf));
        self
    }

    fn if_trusted(&mut self) -> io::Result<Pin<&mut S>> {
        if self.client.is_withdrawn.load(Ordering::Acquire) {
            let message = "the client's certificate is no longer trusted";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, message));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.client.reader.register(context.waker());
        self.if_trusted()?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.if_trusted()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.if_trusted()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_trusted()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_trusted()?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
