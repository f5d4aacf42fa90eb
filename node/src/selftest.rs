//! The agent of `kubectl standby selftest`. [`standby_diagnosis::selftest`] describes its protocol.

mod client;
mod load;
mod scratch_node;

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;
use serde_json::{Value, json};
use standby_diagnosis::selftest::{LIFETIME, REQUEST_TIMEOUT, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::client::{Client, in_time};
use self::load::{Load, median};
use self::scratch_node::ScratchNode;

/// The first byte of the alert with which a TLS server answers plaintext.
const TLS_ALERT: u8 = 0x15;
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, clap::Subcommand)]
pub enum Command {
    /// Keep a client's pod running for the length of a self-test.
    Idle,
    /// Execute the requests on standard input.
    Agent,
}

impl Command {
    pub fn run(self) -> Result<()> {
        match self {
            Self::Idle => std::thread::sleep(LIFETIME),
            Self::Agent => run_agent()?,
        }
        Ok(())
    }
}

fn run_agent() -> Result<()> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.blocking_send(line))
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime
        .block_on(async { timeout(LIFETIME, Box::pin(Agent::default().serve(lines))).await });
    // A DNS lookup may be blocked.
    runtime.shutdown_background();
    result.context("the self-test has taken too long")?
}

#[derive(Default)]
struct Agent {
    load: Option<Load>,
    /// The node that was the subject of a fault.
    node: Option<ScratchNode>,
}

impl Agent {
    async fn serve(mut self, mut lines: mpsc::Receiver<String>) -> Result<()> {
        while let Some(line) = lines.recv().await {
            let request = serde_json::from_str(&line)
                .context("the plugin's version differs from this image's")?;
            let answer = timeout(REQUEST_TIMEOUT, self.execute(&request))
                .await
                .unwrap_or_else(|_| {
                    let cause = self.load.as_ref().and_then(Load::last_error);
                    bail!(
                        "timed out after {REQUEST_TIMEOUT:?}: {}",
                        cause.as_deref().unwrap_or("no response")
                    )
                });
            let answer = answer.map_err(|error| format!("{error:#}"));
            writeln!(std::io::stdout(), "{}", json!(answer))?;
            if let (Request::Kill, Some(node)) = (request, &self.node) {
                node.signal(Signal::KILL)?;
            }
        }
        Ok(())
    }

    async fn execute(&mut self, request: &Request) -> Result<Value> {
        match request {
            Request::Connect(target, count) => {
                for _ in 0..*count {
                    in_time(async { Client::connect(target).await?.write().await }).await?;
                }
            }
            Request::StartLoad(target) => self.load = Some(Load::start(target.clone())),
            Request::Measure(writes) => {
                let load = self.load.as_mut().context("no load runs")?;
                return Ok(json!(load.measure(*writes).await?));
            }
            Request::ReadBack => {
                let load = self.load.take().context("no load runs")?;
                return Ok(json!(load.read_back().await?));
            }
            Request::RelayedConnections(port) => {
                return Ok(json!(relayed_connections(*port).await?));
            }
            Request::Reaches(address) => {
                // A mesh's proxy accepts every connection, so only the server's own answer counts.
                let first_byte =
                    in_time(async { Ok(request_metrics(*address).await?.read_u8().await?) }).await;
                return Ok(json!(matches!(first_byte, Ok(TLS_ALERT))));
            }
            Request::MeasureDisk => {
                return Ok(json!(median(ScratchNode::find()?.time_synced_writes()?)));
            }
            Request::Kill => self.node = Some(ScratchNode::find()?),
            Request::Freeze => self
                .node
                .insert(ScratchNode::find()?)
                .signal(Signal::STOP)?,
        }
        Ok(Value::Null)
    }
}

async fn request_metrics(address: SocketAddr) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    Ok(stream)
}

async fn relayed_connections(probe_port: u16) -> Result<u64> {
    let response = request_metrics((Ipv4Addr::LOCALHOST, probe_port).into()).await?;
    let mut metrics = String::new();
    response
        .take(RESPONSE_BYTES_MAX)
        .read_to_string(&mut metrics)
        .await?;
    let mut lines = metrics.lines();
    let count =
        lines.find_map(|line| line.strip_prefix("standby_relay_accepted_connections_total "));
    Ok(count
        .context("the relay's metrics lack its connections")?
        .parse()?)
}
