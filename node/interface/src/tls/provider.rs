//! Chooses the key exchanges of each kind of connection.

use std::sync::{Arc, LazyLock};

use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::ClientHello;
use rustls::{ClientConfig, ConfigBuilder, NamedGroup, ServerConfig, WantsVerifier};

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| default_provider().signature_verification_algorithms);

/// Starts the settings of a node that dials another node.
#[must_use]
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    // A post-quantum handshake exceeds one packet. On a path that drops large packets, it would hang
    // before the link could find that cause.
    with_default_versions(CryptoProvider {
        kx_groups: vec![kx_group::X25519],
        ..default_provider()
    })
}

pub(super) fn with_default_versions(
    own: CryptoProvider,
) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(own))
        .with_safe_default_protocol_versions()
        .expect("rustls supports its default versions")
}

/// Starts the settings of a server whose clients are our own programs.
///
/// # Panics
///
/// If rustls lacks both TLS 1.2 and 1.3.
#[must_use]
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    ServerConfig::builder_with_provider(Arc::new(without_p384()))
        .with_safe_default_protocol_versions()
        .expect("rustls supports its default versions")
}

/// The same settings of a server, without and with P-384.
///
/// A rustls server prefers P-384 to X25519, whatever the order of either side. Clients without
/// post-quantum key exchange list P-384 but send no key share for it, so each handshake would take
/// another round trip and several times the CPU. A server has P-384 only for clients that need it.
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
            usual: Arc::new(build(without_p384())?),
            with_p384: Arc::new(build(default_provider())?),
        })
    }

    /// The settings for the client that sent `hello`.
    #[must_use]
    pub fn select(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let groups = hello.named_groups().unwrap_or_default();
        let usual = &self.usual.crypto_provider().kx_groups;
        if usual.iter().any(|group| groups.contains(&group.name())) {
            Arc::clone(&self.usual)
        } else {
            Arc::clone(&self.with_p384)
        }
    }
}

fn without_p384() -> CryptoProvider {
    let mut provider = default_provider();
    provider
        .kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}
