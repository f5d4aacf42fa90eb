//! Keeps servers from choosing P-384 for a client that has a faster key exchange.
//!
//! A rustls server takes P-384 whenever both sides have it, whatever their order of preference. Go
//! and OpenSSL list P-384 but send no key share for it, so each handshake would take another round
//! trip and several times the CPU. A server therefore has P-384 only for clients that need it.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::ClientHello;

use super::provider::{fast_provider, is_fast, ring_provider};

/// The same settings of a server, without and with P-384.
#[derive(Debug)]
pub struct ServerConfigs {
    /// For nearly all clients.
    pub usual: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl ServerConfigs {
    /// Calls `build` for each of the two providers.
    pub fn build<E>(build: impl Fn(CryptoProvider) -> Result<ServerConfig, E>) -> Result<Self, E> {
        Ok(Self {
            usual: Arc::new(build(fast_provider())?),
            with_p384: Arc::new(build(ring_provider())?),
        })
    }

    /// The settings for the client that sent `hello`.
    #[must_use]
    pub fn select(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let groups = hello.named_groups().unwrap_or_default();
        if groups.iter().copied().any(is_fast) {
            Arc::clone(&self.usual)
        } else {
            Arc::clone(&self.with_p384)
        }
    }
}
