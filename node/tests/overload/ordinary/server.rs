//! A standalone node, etcd or `runzeo` in a cgroup, with mutual TLS.

use std::fs::{self, File};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::ConnectOptions;
use rustls::ClientConfig;
use rustls::client::Resumption;
use standby_testkit::{Certificates, Cgroup, Interface, Polling, free_port, http, programs};
use standby_venv::Venv;
use standby_zeo_transfer::{Client, ClientOptions};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{TIMEOUT, node_binary};

const HOST: &str = "127.0.0.1";
const TLS_FLAGS: [&str; 4] = [
    "--cert-file=tls.crt",
    "--key-file=tls.key",
    "--trusted-ca-file=ca.crt",
    "--client-cert-auth",
];

#[derive(Clone, Copy, Debug)]
pub enum Program {
    Standby,
    /// etcd or `runzeo`.
    Original,
}

/// A running server, which is killed on drop.
pub struct Server {
    pub interface: Interface,
    address: String,
    /// A node's metrics port, or etcd's peer port.
    other_address: String,
    certificates: Certificates,
    client_tls: ClientConfig,
    process: Child,
    directory: TempDir,
    _group: Cgroup,
}

impl Server {
    pub async fn start(program: Program, interface: Interface, limit_mib: u64) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let certificates = Certificates::make()?;
        certificates.for_peer(HOST, directory.path())?;
        let group = Cgroup::with_memory(limit_mib << 20)?;
        let address = format!("{HOST}:{}", free_port()?);
        let other_address = format!("{HOST}:{}", free_port()?);
        let mut command: Command;
        match (program, interface) {
            (Program::Standby, _) => {
                command = group.command(&node_binary());
                command
                    .args(["--standalone", "--data-dir=data", interface.flag()])
                    .args(TLS_FLAGS);
                command.args([
                    "--client-listen",
                    &address,
                    "--probe-listen",
                    &other_address,
                ]);
                command.arg(format!("--memory-limit={limit_mib}Mi"));
            }
            (Program::Original, Interface::Etcd) => {
                command = group.command(programs::etcd());
                command.args(TLS_FLAGS).args([
                    format!("--listen-client-urls=https://{address}"),
                    format!("--advertise-client-urls=https://{address}"),
                    format!("--listen-peer-urls=http://{other_address}"),
                ]);
            }
            (Program::Original, Interface::Zeo) => {
                let configuration = format!(
                    "<zeo>\naddress {address}\n<ssl>\ncertificate tls.crt\nkey tls.key\n\
                     authenticate ca.crt\n</ssl>\n</zeo>\n<filestorage>\npath Data.fs\n</filestorage>\n"
                );
                fs::write(directory.path().join("zeo.conf"), configuration)?;
                command = group.command(&Venv::zeo()?.bin("runzeo"));
                command.args(["-C", "zeo.conf"]);
            }
        }
        command
            .current_dir(&directory)
            .stderr(File::create(directory.path().join("log"))?);
        let mut client_tls = Arc::unwrap_or_clone(certificates.user("client")?);
        client_tls.resumption = Resumption::disabled();
        let server = Self {
            interface,
            address,
            other_address,
            certificates,
            client_tls,
            process: command.spawn()?,
            directory,
            _group: group,
        };
        let listens = async || TcpStream::connect(&server.address).await.is_ok();
        let started = Polling::new(TIMEOUT, 50).until("the server", listens).await;
        started.with_context(|| server.log())?;
        super::loads::come_and_go(&server, 1)
            .await
            .context("the first client")?;
        Ok(server)
    }

    /// Makes later connections present the certificate of `other`.
    pub fn present(&mut self, other: &ClientConfig) {
        self.client_tls.client_auth_cert_resolver = Arc::clone(&other.client_auth_cert_resolver);
    }

    /// Connects with the ALPN `protocol`. The server's hello takes `round_trip` to be answered.
    pub async fn connect(
        &self,
        protocol: Option<&str>,
        round_trip: Duration,
    ) -> Result<TlsStream<TcpStream>> {
        let socket = TcpStream::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        // Thousands of closed connections would otherwise keep their ports.
        socket.set_zero_linger()?;
        let mut tls = self.client_tls.clone();
        tls.alpn_protocols.extend(protocol.map(Vec::from));
        let mut handshake = TlsConnector::from(Arc::new(tls)).connect(HOST.try_into()?, socket);
        tokio::select! {
            biased;
            stream = &mut handshake => return Ok(stream?),
            () = async {} => sleep(round_trip).await,
        }
        Ok(handshake.await?)
    }

    pub async fn grpc(&self) -> Result<TlsStream<TcpStream>> {
        self.connect(Some("h2"), Duration::ZERO).await
    }

    pub async fn etcd_client(&self) -> Result<etcd_client::Client> {
        let options = ConnectOptions::new().with_tls(self.certificates.mutual_client_config(HOST));
        let url = format!("https://{}", self.address);
        Ok(etcd_client::Client::connect([url], Some(options)).await?)
    }

    pub async fn zeo_client(&self, round_trip: Duration) -> Result<Client> {
        let options = ClientOptions {
            timeout: TIMEOUT,
            ..ClientOptions::default()
        };
        Ok(Client::over(self.connect(None, round_trip).await?, &options).await?)
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    pub fn peak_mib(&self) -> Result<u64> {
        standby_testkit::peak_mib(self.process.id())
    }

    pub async fn expect_no_reaction_except(&self, limit: Option<&str>) -> Result<()> {
        const REFUSALS: &str = "standby_node_refusals_total";
        let mut reactions = http::metric(&self.other_address, REFUSALS).await?;
        if let Some(limit) = limit {
            let series = format!("{REFUSALS}{{limit=\"{limit}\"}}");
            reactions = reactions.saturating_sub(http::metric(&self.other_address, &series).await?);
        }
        ensure!(reactions == 0, "limits acted {reactions} times");
        Ok(())
    }

    /// Waits until a node that has no clients charges no memory to them.
    pub async fn await_empty_shares(&self) -> Result<()> {
        let gauges = [
            "standby_node_response_reserved_bytes",
            "standby_node_waiting_reads",
            "standby_node_waiting_requests",
            match self.interface {
                Interface::Etcd => "standby_etcd_client_memory_bytes",
                Interface::Zeo => "standby_zeo_connections",
            },
        ];
        for gauge in gauges {
            let is_zero = Polling::new(TIMEOUT, 50).find(gauge, async || {
                let metrics = http::get(&self.other_address, "/metrics").await?;
                let line = metrics.lines().find(|line| line.starts_with(gauge));
                Ok(line
                    .with_context(|| format!("{gauge} is missing"))?
                    .ends_with(" 0")
                    .then_some(()))
            });
            is_zero.await?;
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have been killed for its memory.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
