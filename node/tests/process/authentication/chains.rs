//! Presents generated chains to a node and to etcd or `runzeo`. They must differ exactly as the manual
//! says.

mod generator;
mod variations;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use standby_interface::tls::{ClientVerifier, Origin, PemFile, Roots, ServerVerifier};
use standby_testkit::{Ca, EtcdMember, EtcdUrls, Interface, Polling, free_port, programs};
use standby_venv::Venv;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use self::generator::Chain;
use super::TIMEOUT;
use crate::zeo::standalone::start_as;

const HOST: &str = "127.0.0.1";
const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/security.md");

/// The files `tls.crt`, `tls.key` and `ca.crt` of a server that trusts the roots of all chains.
struct Fixture {
    dir: TempDir,
    chains: Vec<Chain>,
    client: ClientConfig,
}

/// A chain with an algorithm that the generator lacks.
fn chain_of_openssl(ca: &str, leaf: &str, differences: &[&'static str]) -> Chain {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("interface/tests/fixtures");
    let certificate = |name| CertificateDer::from_pem_file(fixtures.join(name)).expect("PEM");
    Chain {
        description: leaf.to_owned(),
        differences: differences.to_vec(),
        trusted: vec![certificate(ca)],
        presented: vec![certificate(leaf)],
        key: PrivateKeyDer::from_pem_file(fixtures.join(leaf)).expect("PEM"),
    }
}

fn pem(certificates: &[CertificateDer<'_>]) -> String {
    let sections = certificates.iter().map(|der| {
        let text = BASE64_STANDARD.encode(der);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    });
    sections.collect()
}

impl Fixture {
    fn new() -> Self {
        let seed = std::env::var("CHAINS_SEED").map_or(1, |text| text.parse().expect("a seed"));
        let mut chains = generator::chains(seed);
        chains.push(chain_of_openssl("ca.pem", "P-256-sha1.pem", &[]));
        let weak = [variations::WEAK_KEY];
        chains.push(chain_of_openssl(
            "RSA-1024.pem",
            "below-RSA-1024.pem",
            &weak,
        ));
        let trusted = chains.iter().map(|chain| pem(&chain.trusted));
        let ca = Ca::new("servers");
        let (certificate, key) = ca.issue(1, "server", &[HOST]);
        let dir = tempfile::tempdir().expect("a directory");
        let files = [
            ("tls.crt", certificate),
            ("tls.key", key),
            ("ca.crt", trusted.collect()),
        ];
        for (name, text) in files {
            fs::write(dir.path().join(name), text).expect("write");
        }
        let root = PemFile::new("--flag", "ca.crt".into(), ca.own.0.as_bytes());
        let roots = Roots::of(&root, Origin::User).expect("a CA");
        let mut client = ServerVerifier::new(roots).into_config();
        client.resumption = rustls::client::Resumption::disabled();
        Self {
            dir,
            chains,
            client,
        }
    }

    /// Whether the server sends anything after the handshake and `request`.
    async fn is_admitted(&self, address: &str, chain: &Chain, request: &str) -> bool {
        let key = any_supported_type(&chain.key).expect("a key");
        let identity = SingleCertAndKey::from(CertifiedKey::new(chain.presented.clone(), key));
        let mut config = self.client.clone();
        config.client_auth_cert_resolver = Arc::new(identity);
        let socket = TcpStream::connect(address)
            .await
            .expect("the server listens");
        socket.set_nodelay(true).expect("a socket");
        let exchange = async {
            let name = HOST.try_into().expect("an address");
            // With TLS 1.3, the client's part ends before the server verifies its chain.
            let connected = TlsConnector::from(Arc::new(config))
                .connect(name, socket)
                .await;
            let mut stream = connected.expect("the server is trusted");
            stream.write_all(request.as_bytes()).await?;
            stream.read_u8().await
        };
        let reply: io::Result<_> = timeout(TIMEOUT, exchange).await.expect("a reply in time");
        reply.is_ok()
    }

    /// Whether the manual's `row` names the error that refuses `chain`. The log itself is rate-limited.
    fn is_logged_as_in(&self, row: &str, interface: Interface, chain: &Chain) -> bool {
        let mut roots = tempfile::NamedTempFile::new_in(&self.dir).expect("a file");
        roots
            .write_all(pem(&chain.trusted).as_bytes())
            .expect("write");
        let file = PemFile::read("--flag", roots.path()).expect("read");
        let verifier = match interface {
            Interface::Etcd => Roots::of(&file, Origin::User).map(ClientVerifier::new),
            Interface::Zeo => ClientVerifier::like_runzeo("--flag", roots.path()),
        };
        let (leaf, rest) = chain.presented.split_first().expect("a leaf");
        let result =
            (verifier.expect("valid roots")).verify_client_cert(leaf, rest, UnixTime::now());
        let error = result.expect_err("the node has refused it").to_string();
        let names = row.split(" | ").nth(2).expect("a cell for the log");
        names
            .split(", ")
            .any(|name| error.contains(name.trim_matches('`')))
    }

    /// Compares a node, which gets the three files through `flags`, with `original` at `address`.
    async fn compare(&self, interface: Interface, flags: [&str; 3], original: &str, address: &str) {
        let path = |name| self.dir.path().join(name);
        let files = flags.into_iter().zip(["tls.crt", "tls.key", "ca.crt"]);
        let files = files.map(|(flag, name)| format!("{flag}={}", path(name).display()));
        let flags: Vec<_> = files.chain([format!("--client-listen={HOST}:0")]).collect();
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let (_node, node) = start_as(interface, &path("node"), &flags).await;
        let listens = async || TcpStream::connect(address).await.is_ok();
        let started = Polling::new(TIMEOUT, 50).until(original, listens).await;
        started.expect("it starts");

        let request = match interface {
            Interface::Etcd => "GET /version HTTP/1.1\r\nHost: server\r\n\r\n",
            Interface::Zeo => "",
        };
        let manual = fs::read_to_string(MANUAL).expect("the manual");
        let [only_original, only_node] = listed_differences(&manual, original);
        let mut unseen: BTreeSet<_> = only_original.iter().chain(&only_node).collect();
        let mut wrong = Vec::new();
        for (number, chain) in self.chains.iter().enumerate() {
            let (ours, theirs) = tokio::join!(
                self.is_admitted(&node, chain, request),
                self.is_admitted(address, chain, request)
            );
            assert!(
                number > 0 || (ours && theirs),
                "both admit an ordinary chain"
            );
            if ours == theirs {
                continue;
            }
            let listed = if ours { &only_node } else { &only_original };
            let applies =
                |row: &&&str| chain.differences.iter().any(|start| row.starts_with(start));
            match listed.iter().filter(applies).collect::<Vec<_>>()[..] {
                [] => {
                    let server = if ours { "the node" } else { original };
                    wrong.push(format!("only {server} admits {}", chain.description));
                }
                [row] => {
                    unseen.remove(row);
                    // The error for one difference may hide that for another.
                    let is_alone = chain.differences.len() == 1;
                    if theirs && is_alone && !self.is_logged_as_in(row, interface, chain) {
                        wrong.push(format!("the log differs for {}", chain.description));
                    }
                }
                _ => {}
            }
        }
        wrong.extend(unseen.iter().map(|row| format!("no chain shows: {row}")));
        assert!(
            wrong.is_empty(),
            "of {} chains:\n{}",
            self.chains.len(),
            wrong.join("\n")
        );
    }
}

/// What the manual says that only `original` admits, and what only a node admits.
fn listed_differences<'a>(manual: &'a str, original: &str) -> [Vec<&'a str>; 2] {
    let (_, section) = manual
        .split_once("## Supported certificates")
        .expect("a heading");
    let lines = section.lines().take_while(|line| !line.starts_with("## "));
    let rows = lines.clone().filter_map(|line| line.strip_prefix("| "));
    let rows = rows.filter(|row| {
        let cells: Vec<_> = row.split(" | ").collect();
        assert!(cells.len() == 4 && cells[3].len() > 2, "no remedy: {row}");
        cells[1].contains(original)
    });
    let items = lines.filter_map(|line| line.strip_prefix("- "));
    [
        rows.collect(),
        items.filter(|_| original == "runzeo").collect(),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_admits_no_chain_that_etcd_refuses_and_the_manual_lists_the_converse() {
    let fixture = Fixture::new();
    let dir = fixture.dir.path();
    let urls = [EtcdUrls::on_loopback(0, "https", "http").expect("free ports")];
    let mut etcd = EtcdMember::new(programs::etcd(), dir, &urls[0], &urls);
    etcd.secure_clients(dir);
    etcd.start().expect("start etcd");
    let address = urls[0].client.trim_start_matches("https://");
    let flags = ["--cert-file", "--key-file", "--trusted-ca-file"];
    fixture
        .compare(Interface::Etcd, flags, "etcd", address)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manual_lists_the_chains_on_which_a_node_and_runzeo_differ() {
    let fixture = Fixture::new();
    let dir = fixture.dir.path();
    let address = format!("{HOST}:{}", free_port().expect("a free port"));
    let configuration = format!(
        "<zeo>\naddress {address}\n<ssl>\ncertificate tls.crt\nkey tls.key\nauthenticate ca.crt\n\
         </ssl>\n</zeo>\n<mappingstorage>\n</mappingstorage>\n"
    );
    fs::write(dir.join("zeo.conf"), configuration).expect("write");
    let _runzeo = Command::new(Venv::zeo().expect("ZEO is installed").bin("runzeo"))
        .args(["-C", "zeo.conf"])
        .current_dir(dir)
        .stderr(File::create(dir.join("runzeo.log")).expect("a file"))
        .kill_on_drop(true)
        .spawn()
        .expect("start runzeo");
    let flags = ["--zeo-tls-cert", "--zeo-tls-key", "--zeo-tls-ca"];
    fixture
        .compare(Interface::Zeo, flags, "runzeo", &address)
        .await;
}
