//! The flags for TLS on the client ports, under etcd's names.

use std::path::PathBuf;

use clap::{ArgAction, ValueEnum};
use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};
use rustls_pki_types::ServerName;

/// The TLS mode of the client port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientTls {
    /// Clients must present a certificate from the cluster's CA.
    Mutual,
    /// Only the server presents a certificate.
    ServerOnly,
    /// No TLS on the client port.
    Disabled,
}

/// TLS on the client ports. No other port is affected.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "TLS for clients")]
pub struct ClientTlsOptions {
    /// PEM file with the certificate chain that clients see. Other nodes still see the one in
    /// --tls-dir. Like the other files, it is reloaded when it changes.
    #[arg(
        long,
        env = "STANDBY_CERT_FILE",
        value_name = "FILE",
        requires = "key_file"
    )]
    pub cert_file: Option<PathBuf>,

    /// PEM file with the key of --cert-file.
    #[arg(
        long,
        env = "STANDBY_KEY_FILE",
        value_name = "FILE",
        requires = "cert_file"
    )]
    pub key_file: Option<PathBuf>,

    /// PEM file with CAs. Clients must present a certificate from one of them, or from the CA in
    /// --tls-dir.
    #[arg(long, env = "STANDBY_TRUSTED_CA_FILE", value_name = "FILE")]
    pub trusted_ca_file: Option<PathBuf>,

    /// Take the common name of a client's certificate as its etcd user. Always on with --tls-dir and
    /// --client-tls mutual.
    #[arg(long, env = "STANDBY_CLIENT_CERT_AUTH", value_name = "BOOL", action = ArgAction::Set,
          num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value_t = false)]
    pub client_cert_auth: bool,

    /// Certificate revocation list, in PEM or DER. New connections with a listed serial number are
    /// refused.
    #[arg(long, env = "STANDBY_CLIENT_CRL_FILE", value_name = "FILE")]
    pub client_crl_file: Option<PathBuf>,

    /// Comma-separated DNS names or IP addresses. A client's certificate must be valid for one.
    #[arg(long, env = "STANDBY_CLIENT_CERT_ALLOWED_HOSTNAME", value_name = "NAMES",
          value_parser = hostnames)]
    pub client_cert_allowed_hostname: Option<Box<[ServerName<'static>]>>,

    /// With --standalone and without --cert-file: use a self-signed certificate for localhost, kept
    /// in DATA-DIR/fixtures/client.
    #[arg(long, env = "STANDBY_AUTO_TLS", value_name = "BOOL", action = ArgAction::Set,
          num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value_t = false)]
    pub auto_tls: bool,

    /// Oldest TLS version to accept. Default: TLS1.2.
    #[arg(
        long,
        env = "STANDBY_TLS_MIN_VERSION",
        value_name = "VERSION",
        value_enum
    )]
    pub tls_min_version: Option<TlsVersion>,

    /// Newest TLS version to accept. Default: TLS1.3.
    #[arg(
        long,
        env = "STANDBY_TLS_MAX_VERSION",
        value_name = "VERSION",
        value_enum
    )]
    pub tls_max_version: Option<TlsVersion>,

    /// Comma-separated cipher suites for TLS 1.2, by their IANA names. Those of TLS 1.3 are always
    /// enabled. Default: all with ECDHE and either AES-GCM or CHACHA20-POLY1305.
    #[arg(long, env = "STANDBY_CIPHER_SUITES", value_name = "NAMES", value_parser = cipher_suites)]
    pub cipher_suites: Option<Box<[SupportedCipherSuite]>>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[value(name = "TLS1.2")]
    Tls12,
    /// TLS 1.3.
    #[value(name = "TLS1.3")]
    Tls13,
}

fn hostnames(text: &str) -> Result<Box<[ServerName<'static>]>, String> {
    let hostname = |name: &str| {
        let parsed = ServerName::try_from(name.to_owned());
        parsed.map_err(|_| format!("{name:?} is not a DNS name or an IP address"))
    };
    text.split(',').map(str::trim).map(hostname).collect()
}

fn cipher_suites(text: &str) -> Result<Box<[SupportedCipherSuite]>, String> {
    let iana =
        |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13", "TLS");
    let find = |name: &str| {
        // Go also has the ChaCha20 suites without their hash.
        let full = name
            .strip_suffix("POLY1305")
            .map(|_| format!("{name}_SHA256"));
        let is_named =
            |suite: &SupportedCipherSuite| iana(suite) == full.as_deref().unwrap_or(name);
        ALL_CIPHER_SUITES
            .iter()
            .copied()
            .find(is_named)
            .ok_or_else(|| {
                let supported: Vec<_> = ALL_CIPHER_SUITES.iter().map(iana).collect();
                format!("{name:?} is not supported; use {}", supported.join(", "))
            })
    };
    text.split(',').map(str::trim).map(find).collect()
}

impl ClientTlsOptions {
    /// Whether the flags provide a server certificate.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        self.cert_file.is_some() || self.auto_tls
    }

    /// The TLS versions to accept.
    #[must_use]
    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let min = self.tls_min_version.unwrap_or(TlsVersion::Tls12);
        let accepted = min..=self.tls_max_version.unwrap_or(TlsVersion::Tls13);
        let all = [
            (TlsVersion::Tls12, &rustls::version::TLS12),
            (TlsVersion::Tls13, &rustls::version::TLS13),
        ];
        let all = all
            .into_iter()
            .filter(|(candidate, _)| accepted.contains(candidate));
        all.map(|(_, version)| version).collect()
    }

    /// Refuses flags that contradict each other, or that would protect nothing. `cluster` is the
    /// mode of a node with `--tls-dir`.
    pub(super) fn check(&self, standalone: bool, cluster: Option<ClientTls>) -> Result<(), String> {
        if self.versions().is_empty() {
            return Err("--tls-min-version is greater than --tls-max-version".to_owned());
        }
        if self.tls_min_version == Some(TlsVersion::Tls13) && self.cipher_suites.is_some() {
            return Err("--cipher-suites has no effect with --tls-min-version TLS1.3".to_owned());
        }
        let serves_tls = matches!(cluster, Some(ClientTls::Mutual | ClientTls::ServerOnly));
        let is_mutual = cluster == Some(ClientTls::Mutual);
        let (may_verify, verifies, to_trust, to_verify) = if standalone {
            let certificate = self.has_certificate();
            let ca = self.trusted_ca_file.is_some();
            (
                certificate,
                ca,
                "--cert-file or --auto-tls",
                "--trusted-ca-file",
            )
        } else {
            let mutual = "--tls-dir and --client-tls mutual";
            (is_mutual, is_mutual, mutual, mutual)
        };
        let require = |flag: &str, is_broken: bool, needed: &str| {
            let error = is_broken.then(|| format!("{flag} requires {needed}"));
            error.map_or(Ok(()), Err)
        };
        require("--auto-tls", self.auto_tls && !standalone, "--standalone")?;
        let is_unused = self.cert_file.is_some() && !standalone && !serves_tls;
        let tls = "--tls-dir and a --client-tls other than disabled";
        require("--cert-file", is_unused, tls)?;
        let is_unused = self.trusted_ca_file.is_some() && !may_verify;
        require("--trusted-ca-file", is_unused, to_trust)?;
        for (flag, is_given) in [
            ("--tls-min-version", self.tls_min_version.is_some()),
            ("--tls-max-version", self.tls_max_version.is_some()),
            ("--cipher-suites", self.cipher_suites.is_some()),
        ] {
            // A cluster has TLS unless its spec turns it off.
            require(flag, is_given && standalone && !may_verify, to_trust)?;
        }
        let hostnames = self.client_cert_allowed_hostname.is_some();
        for (flag, is_given) in [
            ("--client-cert-auth", self.client_cert_auth),
            ("--client-crl-file", self.client_crl_file.is_some()),
            ("--client-cert-allowed-hostname", hostnames),
        ] {
            require(flag, is_given && !verifies, to_verify)?;
        }
        Ok(())
    }
}
