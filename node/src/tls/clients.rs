//! TLS on the client ports: the cluster's certificates, the user's, or both.

mod files;
mod self_signed;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, UnixTime};
use standby_core::identity;
use standby_interface::tls::{
    ClientVerifier, PemError, PemFile, ServerConfigs, Trust, certificate,
};
use standby_interface::{ClientIdentity, TlsSource};

use crate::config::{ClientTls, ClientTlsOptions, Config};
use crate::limits::{EXPIRED_CA_WARNING_EVERY_MS, TLS_POLL_MS, TLS_SESSIONS_MS};

use files::Files;

/// A list of ALPN protocol names.
type Alpn = &'static [&'static [u8]];

/// The TLS configuration of the client ports. Cheap to clone.
#[derive(Clone)]
pub struct ClientPortTls {
    settings: Arc<Settings>,
    current: Arc<RwLock<Arc<Loaded>>>,
    trust: Trust,
}

struct Settings {
    options: ClientTlsOptions,
    /// The `--tls-dir`.
    cluster_dir: Option<std::path::PathBuf>,
    /// Whether clients with a certificate from the cluster's CA are accepted.
    trusts_cluster: bool,
    node_name: String,
    alpn: Alpn,
}

/// What was built from one reading of the files.
struct Loaded {
    files: Files,
    at: Instant,
    configs: ServerConfigs,
    verifier: Option<Arc<ClientVerifier>>,
    /// `at` on the clock that certificates expire by.
    at_unix: UnixTime,
}

impl Loaded {
    /// Whether to forget the sessions, which resume without any verification.
    fn has_stale_sessions(&self, now: UnixTime) -> bool {
        let has_lost_a_ca = self.verifier.as_ref().is_some_and(|verifier| {
            verifier.expired_cas(now) != verifier.expired_cas(self.at_unix)
        });
        has_lost_a_ca || self.at.elapsed() >= Duration::from_millis(TLS_SESSIONS_MS)
    }
}

impl ClientPortTls {
    /// Reads the files that `config` names; `None` if the client ports are plaintext.
    pub fn load(config: &Config, alpn: Alpn) -> anyhow::Result<Option<Self>> {
        if !config.has_client_tls() {
            return Ok(None);
        }
        let mut options = config.tls.clone();
        if options.auto_tls && options.cert_file.is_none() {
            let (certificate, key) = self_signed::ensure(config).context("--auto-tls")?;
            (options.cert_file, options.key_file) = (Some(certificate), Some(key));
        }
        let settings = Settings {
            options,
            cluster_dir: config.tls_dir.clone(),
            trusts_cluster: config.tls_dir.is_some() && config.client_tls == ClientTls::Mutual,
            node_name: config.name.clone(),
            alpn,
        };
        let loaded = settings.build(settings.read()?)?;
        Ok(Some(Self {
            settings: Arc::new(settings),
            current: Arc::new(RwLock::new(Arc::new(loaded))),
            trust: Trust::default(),
        }))
    }

    /// Follows changes of the files, keeping the current configuration while they are unusable.
    pub async fn reload_periodically(self) {
        let mut reported = None;
        let mut next_warning = Instant::now();
        loop {
            if Instant::now() >= next_warning && self.warn_of_expired_cas() {
                next_warning = Instant::now() + Duration::from_millis(EXPIRED_CA_WARNING_EVERY_MS);
            }
            tokio::time::sleep(Duration::from_millis(TLS_POLL_MS)).await;
            let error = self.reload().err().map(|error| format!("{error:#}"));
            if let Some(error) = error.as_ref().filter(|_| error != reported) {
                tracing::warn!(error, "cannot reload the certificates for clients");
            }
            reported = error;
        }
    }

    /// Logs a warning for each trusted CA that has expired, and returns whether there was one.
    fn warn_of_expired_cas(&self) -> bool {
        let verifier = self.loaded().verifier.clone();
        verifier.is_some_and(|verifier| verifier.warn_of_expired_cas(UnixTime::now()))
    }

    fn reload(&self) -> anyhow::Result<()> {
        let files = self.settings.read()?;
        let current = self.loaded();
        let has_changed = files != current.files;
        // A new configuration also forgets the sessions.
        if !has_changed && !current.has_stale_sessions(UnixTime::now()) {
            return Ok(());
        }
        let loaded = Arc::new(self.settings.build(files)?);
        *self.current.write() = Arc::clone(&loaded);
        if has_changed && let Some(verifier) = loaded.verifier.clone() {
            let verifier: Arc<dyn ClientCertVerifier> = verifier;
            let trust = self.trust();
            tokio::task::spawn_blocking(move || trust.replace(&verifier));
        }
        Ok(())
    }

    /// The guard that closes a connection once the files no longer admit its certificate.
    #[must_use]
    pub fn trust(&self) -> Trust {
        self.trust.clone()
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.read())
    }

    /// Returns a source of the current configuration, to call for each connection.
    #[must_use]
    pub fn source(&self) -> TlsSource {
        let tls = self.clone();
        Arc::new(move |hello| tls.loaded().configs.select(hello))
    }

    /// Who has `chain`, which a handshake has verified.
    #[must_use]
    pub fn identify(&self, chain: &[CertificateDer<'_>]) -> ClientIdentity {
        let settings = &self.settings;
        let loaded = self.loaded();
        let names_user = settings.trusts_cluster || settings.options.client_cert_auth;
        let leaf = chain.first().filter(|_| names_user);
        let names = leaf.and_then(|leaf| certificate::dns_names(leaf).ok());
        let is_declared =
            (names.iter().flatten()).any(|name| name.ends_with(identity::USER_SUFFIX));
        let credential = || certificate::organizational_unit(leaf?)?.parse().ok();
        ClientIdentity {
            credential: is_declared.then(|| credential().unwrap_or_default()),
            common_name: leaf.and_then(|leaf| certificate::common_name(leaf)),
            is_node: loaded
                .verifier
                .as_ref()
                .is_some_and(|verifier| verifier.is_node(chain)),
        }
    }
}

impl Settings {
    fn read(&self) -> Result<Files, PemError> {
        Files::read(&self.options, self.cluster_dir.as_deref())
    }

    fn build(&self, files: Files) -> anyhow::Result<Loaded> {
        let certified = |(chain, key): &(PemFile, PemFile)| chain.with_key(key).map(Arc::new);
        let certificates = Arc::new(ServerCertificates {
            node_name: self.node_name.clone(),
            cluster: files.cluster_pair.as_ref().map(certified).transpose()?,
            user: files.user_pair.as_ref().map(certified).transpose()?,
        });
        let verifier = ClientVerifier::like_etcd(
            files.cluster_ca.as_ref().filter(|_| self.trusts_cluster),
            files.user_ca.as_ref(),
            files.crl.as_ref(),
            self.options.client_cert_allowed_hostname.clone(),
        )?
        .map(Arc::new);
        let configs = ServerConfigs::build(|provider| {
            let builder =
                ServerConfig::builder_with_provider(self.with_chosen_suites(provider).into())
                    .with_protocol_versions(&self.options.versions())
                    .context("--cipher-suites has none for --tls-max-version")?;
            let builder = match verifier.clone() {
                Some(verifier) => builder.with_client_cert_verifier(verifier),
                None => builder.with_no_client_auth(),
            };
            let mut config = builder.with_cert_resolver(certificates.clone());
            config.alpn_protocols = self.alpn.iter().map(|name| name.to_vec()).collect();
            anyhow::Ok(config)
        })?;
        Ok(Loaded {
            files,
            at: Instant::now(),
            at_unix: UnixTime::now(),
            configs,
            verifier,
        })
    }

    fn with_chosen_suites(&self, mut provider: CryptoProvider) -> CryptoProvider {
        if let Some(chosen) = &self.options.cipher_suites {
            let suites = &mut provider.cipher_suites;
            suites.retain(|suite| suite.tls13().is_some() || chosen.contains(suite));
        }
        provider
    }
}

/// Chooses the certificate to present. A node that forwards requests asks for this node by name,
/// and trusts only the cluster's CA.
#[derive(Debug)]
struct ServerCertificates {
    node_name: String,
    cluster: Option<Arc<CertifiedKey>>,
    user: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ServerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let cluster = self.cluster.as_ref();
        let user = self.user.as_ref();
        if hello.server_name() == Some(self.node_name.as_str()) {
            cluster.or(user).cloned()
        } else {
            user.or(cluster).cloned()
        }
    }
}

#[cfg(test)]
mod tests;
