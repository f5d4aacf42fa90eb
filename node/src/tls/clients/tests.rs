use std::ffi::OsString;

use clap::CommandFactory as _;
use rustls::server::Acceptor;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, ClientConfig, RootCertStore, SupportedProtocolVersion};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use standby_testkit::{Ca, Pair};
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::*;

/// A directory with the files of the node `db-1`, and with a user's certificate for `db.example`.
struct Fixture {
    dir: TempDir,
    cluster: Ca,
    user: Ca,
}

const STANDALONE: &str = "--standalone --cert-file=DIR/user.crt --key-file=DIR/user.key";
const IN_CLUSTER: &str = "--cluster-id=c --name=db-1 --tls-dir=DIR --cert-file=DIR/user.crt \
                          --key-file=DIR/user.key --trusted-ca-file=DIR/user-ca.crt";

impl Fixture {
    fn new() -> Self {
        let this = Self {
            dir: tempfile::tempdir().unwrap(),
            cluster: Ca::new("cluster"),
            user: Ca::new("user"),
        };
        let node = this.cluster.issue(1, "db-1", &[identity::NODE, "db-1"]);
        this.write_pair("tls", &node);
        this.write_pair("user", &this.user.issue(1, "db", &["db.example"]));
        this.write("ca.crt", &this.cluster.own.0);
        this.write("user-ca.crt", &this.user.own.0);
        this
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(name), content).unwrap();
    }

    fn write_pair(&self, name: &str, (certificate, key): &Pair) {
        self.write(&format!("{name}.crt"), certificate);
        self.write(&format!("{name}.key"), key);
    }

    fn load(&self, flags: &str) -> Result<ClientPortTls, String> {
        let line = format!("standby-node --data-dir=DIR {flags}");
        let dir = self.dir.path().to_str().unwrap();
        let args = line.split_whitespace().map(|word| word.replace("DIR", dir));
        let config = Config::from_args(Config::command(), args.map(OsString::from).collect());
        let loaded = ClientPortTls::load(&config.map_err(|error| error.to_string())?, &[]);
        Ok(loaded.map_err(|error| format!("{error:#}"))?.unwrap())
    }

    /// A client that dials `db.example` and trusts the user's CA.
    fn client<'a>(&'a self, identity: Option<&'a Pair>) -> Client<'a> {
        Client {
            name: "db.example",
            trusts: &self.user.own.0,
            identity,
            version: &TLS13,
        }
    }
}

#[derive(Clone, Copy)]
struct Client<'a> {
    name: &'static str,
    trusts: &'a str,
    identity: Option<&'a Pair>,
    version: &'static SupportedProtocolVersion,
}

impl Client<'_> {
    /// Returns what the server learns from a handshake; `None` if it fails.
    async fn connect(self, server: &ClientPortTls) -> Option<(ClientIdentity, CipherSuite)> {
        let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(self.trusts)).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_protocol_versions(&[self.version]).unwrap();
        let builder = builder.with_root_certificates(roots);
        let config = match self.identity {
            Some((chain, key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                (builder.with_client_auth_cert(vec![certificate(chain)], key)).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        let (near, far) = tokio::io::duplex(1 << 16);
        let name = self.name.try_into().unwrap();
        let dialed = TlsConnector::from(Arc::new(config)).connect(name, near);
        let accepted = accept(server, far);
        let (_dialed, accepted) = tokio::try_join!(dialed, accepted).ok()?;
        let session = accepted.get_ref().1;
        let identity = server.identify(session.peer_certificates().unwrap_or_default());
        Some((identity, session.negotiated_cipher_suite()?.suite()))
    }

    async fn identity(self, server: &ClientPortTls) -> Option<(Option<String>, bool)> {
        let (identity, _) = self.connect(server).await?;
        Some((identity.common_name, identity.is_node))
    }
}

async fn accept(
    server: &ClientPortTls,
    stream: DuplexStream,
) -> std::io::Result<TlsStream<DuplexStream>> {
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let config = server.source()(&hello.client_hello());
    hello.into_stream(config).await
}

#[tokio::test]
async fn a_client_gets_the_key_exchange_that_it_prefers_without_another_round_trip() {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};

    let fixture = Fixture::new();
    let server = fixture.load(STANDALONE).unwrap();
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(fixture.user.own.0.as_bytes());
    roots.add(ca.unwrap()).unwrap();
    for groups in [
        &[X25519MLKEM768, X25519, SECP256R1, SECP384R1][..],
        &[X25519, SECP256R1, SECP384R1],
        &[SECP256R1, SECP384R1],
        &[SECP384R1],
    ] {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.kx_groups = groups.to_vec();
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let (near, far) = tokio::io::duplex(1 << 16);
        let name = "db.example".try_into().unwrap();
        let dialed = TlsConnector::from(Arc::new(config)).connect(name, near);
        let (_dialed, accepted) = tokio::try_join!(dialed, accept(&server, far)).unwrap();
        let session = accepted.get_ref().1;
        let chosen = session.negotiated_key_exchange_group().unwrap();
        assert_eq!(chosen.name(), groups[0].name());
        assert_eq!(session.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[tokio::test]
async fn user_ca_adds_clients_but_no_nodes() {
    let fixture = Fixture::new();
    let server = fixture.load(IN_CLUSTER).unwrap();
    let user = &fixture.user;
    let cluster = &fixture.cluster;
    for (pair, accepted_as) in [
        (user.issue(2, "tenant", &[]), Some("tenant")),
        (user.issue(3, "fake", &[identity::NODE]), Some("fake")),
        (cluster.issue(2, "client", &[]), Some("client")),
        (user.own.clone(), Some("user")),
        (Ca::new("user").issue(2, "stranger", &[]), None),
    ] {
        let identity = fixture.client(Some(&pair)).identity(&server).await;
        let expected = accepted_as.map(|name| (Some(name.to_owned()), false));
        assert_eq!(identity, expected);
    }
    assert_eq!(fixture.client(None).identity(&server).await, None);
}

#[tokio::test]
async fn nodes_see_the_cluster_certificate_and_are_exempt_from_restrictions() {
    let fixture = Fixture::new();
    fixture.write("crl", fixture.user.revoke(2).der());
    let restrictions = "--client-crl-file=DIR/crl --client-cert-allowed-hostname=a.example,::1";
    let server = fixture
        .load(&format!("{IN_CLUSTER} {restrictions}"))
        .unwrap();
    let pair = fixture.cluster.issue(2, "db-2", &[identity::NODE, "db-2"]);
    let node = Client {
        name: "db-1",
        trusts: &fixture.cluster.own.0,
        ..fixture.client(Some(&pair))
    };
    assert!(node.identity(&server).await.unwrap().1);
    for (serial, name, is_accepted) in [
        (3, "a.example", true),
        (3, "::1", true),
        (3, "b.example", false),
        (2, "a.example", false),
        (3, identity::NODE, false),
    ] {
        let pair = fixture.user.issue(serial, "tenant", &[name]);
        let connected = fixture.client(Some(&pair)).connect(&server).await;
        assert_eq!(connected.is_some(), is_accepted, "{serial} {name}");
    }
}

#[tokio::test]
async fn common_name_is_a_user_only_with_client_cert_auth() {
    let fixture = Fixture::new();
    let pair = fixture.user.issue(2, "root", &[]);
    for (flag, user) in [
        ("", None),
        ("--client-cert-auth=false", None),
        ("--client-cert-auth", Some("root".to_owned())),
    ] {
        let flags = format!("{STANDALONE} --trusted-ca-file=DIR/user-ca.crt {flag}");
        let server = fixture.load(&flags).unwrap();
        let identity = fixture.client(Some(&pair)).identity(&server).await;
        assert_eq!(identity, Some((user, false)));
        assert_eq!(fixture.client(None).identity(&server).await, None);
    }
}

#[tokio::test]
async fn changed_files_take_effect_unless_they_are_unusable() {
    let fixture = Fixture::new();
    fixture.write("crl", fixture.user.revoke(9).pem().unwrap());
    let server = fixture.load(&format!("{IN_CLUSTER} --client-crl-file=DIR/crl"));
    let server = server.unwrap();
    let pair = fixture.user.issue(2, "tenant", &[]);
    let renewed_ca = Ca::new("renewed");
    let renewed = renewed_ca.issue(1, "db", &["db.example"]);
    fixture.write("user.crt", &renewed.0);
    let error = server.reload().unwrap_err().to_string();
    assert!(error.contains("cannot be used with the key"), "{error}");
    let client = fixture.client(Some(&pair));
    assert!(client.connect(&server).await.is_some());

    fixture.write_pair("user", &renewed);
    server.reload().unwrap();
    assert!(client.connect(&server).await.is_none());
    let trusts = &renewed_ca.own.0;
    let client = Client { trusts, ..client };
    assert!(client.connect(&server).await.is_some());

    fixture.write("crl", fixture.user.revoke(2).pem().unwrap());
    server.reload().unwrap();
    assert!(client.connect(&server).await.is_none());
}

#[tokio::test]
async fn an_expired_ca_admits_no_client_until_it_is_renewed() {
    let fixture = Fixture::new();
    let old = Ca::new("old");
    fixture.write("user-ca.crt", old.own_until(2001).0 + &fixture.user.own.0);
    let server = fixture.load(IN_CLUSTER).unwrap();
    for (ca, is_accepted) in [
        (&old, false),
        (&fixture.user, true),
        (&fixture.cluster, true),
    ] {
        let pair = ca.issue(2, "tenant", &[]);
        let connected = fixture.client(Some(&pair)).connect(&server).await;
        assert_eq!(connected.is_some(), is_accepted);
    }

    fixture.write("user-ca.crt", &old.own.0);
    server.reload().unwrap();
    let pair = old.issue(2, "tenant", &[]);
    assert!(fixture.client(Some(&pair)).connect(&server).await.is_some());
}

#[test]
fn sessions_are_forgotten_when_a_ca_expires() {
    let fixture = Fixture::new();
    fixture.write("user-ca.crt", fixture.user.own_until(2001).0);
    let server = fixture.load(IN_CLUSTER).unwrap();
    let mut loaded = server
        .settings
        .build(server.settings.read().unwrap())
        .unwrap();
    // Only the CA's expiry can make these sessions stale, however slow the test is.
    loaded.at += Duration::from_hours(1);
    assert!(!loaded.has_stale_sessions(UnixTime::now()));

    loaded.at_unix = UnixTime::since_unix_epoch(Duration::ZERO);
    let before = Arc::clone(&loaded.configs.usual);
    *server.current.write() = Arc::new(loaded);
    server.reload().unwrap();
    assert!(!Arc::ptr_eq(&before, &server.loaded().configs.usual));
}

#[tokio::test]
async fn versions_and_cipher_suites_are_restricted() {
    let fixture = Fixture::new();
    let suite = async |flags: &str, version| {
        let server = fixture.load(&format!("{STANDALONE} {flags}")).unwrap();
        let client = Client {
            version,
            ..fixture.client(None)
        };
        client.connect(&server).await.map(|(_, suite)| suite)
    };
    assert!(suite("", &TLS12).await.is_some());
    assert!(suite("--tls-min-version=TLS1.3", &TLS12).await.is_none());
    assert!(suite("--tls-max-version=TLS1.2", &TLS13).await.is_none());
    let chacha = "--cipher-suites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    assert_eq!(
        suite(chacha, &TLS12).await,
        Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256)
    );
    assert!(suite(chacha, &TLS13).await.is_some());
}

#[tokio::test]
async fn self_signed_certificate_survives_a_restart() {
    let fixture = Fixture::new();
    fixture.load("--standalone --auto-tls").unwrap();
    let path = fixture.dir.path().join("fixtures/client/cert.pem");
    let first = std::fs::read_to_string(path).unwrap();
    let server = fixture.load("--standalone --auto-tls").unwrap();
    let client = Client {
        name: "localhost",
        trusts: &first,
        ..fixture.client(None)
    };
    assert!(client.connect(&server).await.is_some());
}

#[test]
fn unusable_flags_and_files_are_named() {
    let fixture = Fixture::new();
    let trusting = format!("{STANDALONE} --trusted-ca-file=DIR/user-ca.crt");
    for (base, flags, expected) in [
        (
            STANDALONE,
            "--cert-file=DIR/none",
            "--cert-file: cannot read",
        ),
        (STANDALONE, "--cert-file=DIR/user.key", "no PEM certificate"),
        (
            STANDALONE,
            "--key-file=DIR/user.crt",
            "no usable PEM private",
        ),
        (STANDALONE, "--key-file=DIR/tls.key", "used with the key"),
        (
            STANDALONE,
            "--client-cert-auth",
            "requires --trusted-ca-file",
        ),
        (
            STANDALONE,
            "--cipher-suites=RC4",
            "\"RC4\" is not supported",
        ),
        (STANDALONE, "--tls-min-version=TLS1.1", "TLS1.2, TLS1.3"),
        (
            STANDALONE,
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "greater than",
        ),
        (
            &trusting,
            "--client-crl-file=DIR/ca.crt",
            "not a certificate revocation list",
        ),
        ("--standalone", "--cert-file=a", "--key-file"),
        (
            "--standalone",
            "--trusted-ca-file=a",
            "requires --cert-file",
        ),
        (
            "--standalone",
            "--listen-client-urls=https://[::1]:1",
            "--cert-file",
        ),
        (
            IN_CLUSTER,
            "--client-tls=server-only",
            "--client-tls mutual",
        ),
        (IN_CLUSTER, "--client-tls=disabled", "other than disabled"),
        (IN_CLUSTER, "--auto-tls", "requires --standalone"),
        (
            IN_CLUSTER,
            "--listen-client-urls=http://[::1]:1",
            "requires --standalone",
        ),
    ] {
        let error = fixture.load(&format!("{base} {flags}")).err().unwrap();
        assert!(error.contains(expected), "{flags}: {error}");
    }
}
