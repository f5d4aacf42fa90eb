//! Serves the fleet's control ports. Each node has its own listener and TLS identity, as if it were
//! a separate process.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use standby_control::session::{NodeSession, PROTOCOL};
use standby_control::v1;
use standby_core::{Epoch, NodeId, View};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::command::{Answer, Command, Member, Name};
use crate::limits::{ACCEPT_PAUSE_MS, HANDSHAKE_MS};
use crate::model::{Cluster, Node};
use crate::wire::{Counts, MeteredStream, count};

/// The state of one cluster, and a channel that notifies its sessions of changes.
struct Shared {
    cluster: Mutex<Cluster>,
    writable_since: Mutex<Option<SystemTime>>,
    changed: watch::Sender<u64>,
    falsifier: Option<Falsifier>,
}

/// Changes a report just before it is sent.
pub type Falsifier = Arc<dyn Fn(&mut v1::Report) + Send + Sync>;

impl Shared {
    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Cluster)) {
        let mut cluster = self.cluster();
        change(&mut cluster);
        let mut since = self.writable_since();
        let is_writable = cluster.is_writable();
        *since = is_writable.then(|| since.unwrap_or_else(SystemTime::now));
        self.changed.send_modify(|count| *count += 1);
    }

    fn writable_since(&self) -> MutexGuard<'_, Option<SystemTime>> {
        let locked = self.writable_since.lock();
        locked.unwrap_or_else(PoisonError::into_inner)
    }

    fn writable_since_us(&self) -> Option<i64> {
        let since = (*self.writable_since())?.duration_since(UNIX_EPOCH).ok()?;
        i64::try_from(since.as_micros()).ok()
    }
}

/// What is needed to restart a node's listener.
struct Endpoint {
    address: SocketAddr,
    tls: watch::Sender<TlsAcceptor>,
    killed: CancellationToken,
}

/// All simulated clusters.
#[derive(Default)]
pub struct Fleet {
    clusters: HashMap<String, Arc<Shared>>,
    endpoints: HashMap<(String, String), Endpoint>,
    counts: Arc<Counts>,
    falsifiers: HashMap<String, Falsifier>,
}

impl Fleet {
    /// Makes the nodes of `cluster`, which has none yet, send wrong reports.
    pub fn falsify(&mut self, cluster: String, falsifier: Falsifier) {
        self.falsifiers.insert(cluster, falsifier);
    }

    /// Executes a command.
    pub async fn execute(&mut self, command: Command) -> Answer {
        let done = match command {
            Command::Add(member) => self.add(*member).await,
            Command::Reload(member) => self.reload(&member),
            Command::Kill(names) => names.iter().try_for_each(|name| self.kill(name)),
            Command::Start(names) => self.start_all(&names).await,
            Command::Count => return Answer::Counted(self.counts.now()),
            Command::Writes => {
                let clusters = self.clusters.values();
                let times = clusters.map(|cluster| cluster.writable_since_us());
                return Answer::WritableSince(times.collect());
            }
        };
        match done {
            Ok(()) => Answer::Done,
            Err(error) => Answer::Failed(format!("{error:#}")),
        }
    }

    async fn add(&mut self, member: Member) -> Result<()> {
        let tls = watch::Sender::new(identity(&member)?);
        let key = (member.name.cluster.clone(), member.name.pod.clone());
        let falsifier = self.falsifiers.remove(&member.name.cluster);
        let shared = self.clusters.entry(member.name.cluster).or_insert_with(|| {
            Arc::new(Shared {
                cluster: Mutex::default(),
                writable_since: Mutex::default(),
                changed: watch::Sender::new(0),
                falsifier,
            })
        });
        let id = NodeId::new(member.name.pod, member.volume);
        shared.change(|cluster| cluster.add(Node::new(id, member.cluster_id)));
        let endpoint = Endpoint {
            address: member.address,
            tls,
            killed: CancellationToken::new(),
        };
        if let Some(before) = self.endpoints.insert(key.clone(), endpoint) {
            before.killed.cancel();
        }
        self.listen(&key).await
    }

    fn reload(&self, member: &Member) -> Result<()> {
        let key = (member.name.cluster.clone(), member.name.pod.clone());
        let endpoint = self.endpoints.get(&key).context("no such node")?;
        endpoint.tls.send_replace(identity(member)?);
        Ok(())
    }

    fn kill(&mut self, name: &Name) -> Result<()> {
        let key = (name.cluster.clone(), name.pod.clone());
        let endpoint = self.endpoints.get(&key).context("no such node")?;
        endpoint.killed.cancel();
        let shared = self.clusters.get(&name.cluster);
        shared
            .context("no such cluster")?
            .change(|cluster| cluster.set_alive(&name.pod, false));
        Ok(())
    }

    async fn start_all(&mut self, names: &[Name]) -> Result<()> {
        for name in names {
            let key = (name.cluster.clone(), name.pod.clone());
            let endpoint = self.endpoints.get_mut(&key).context("no such node")?;
            endpoint.killed = CancellationToken::new();
            let shared = self.clusters.get(&name.cluster);
            shared
                .context("no such cluster")?
                .change(|cluster| cluster.set_alive(&name.pod, true));
            self.listen(&key).await?;
        }
        Ok(())
    }

    async fn listen(&self, key: &(String, String)) -> Result<()> {
        let endpoint = self.endpoints.get(key).context("no such node")?;
        let listener = TcpListener::bind(endpoint.address)
            .await
            .with_context(|| format!("cannot listen on {}", endpoint.address))?;
        let cluster = self.clusters.get(&key.0).context("no such cluster")?;
        let acceptor = Acceptor {
            listener,
            tls: endpoint.tls.subscribe(),
            node: Arc::new(ControlPort {
                pod: key.1.clone(),
                shared: cluster.clone(),
                counts: self.counts.clone(),
                killed: endpoint.killed.clone(),
            }),
        };
        let killed = endpoint.killed.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = acceptor.run() => {}
                () = killed.cancelled() => {}
            }
        });
        Ok(())
    }
}

fn identity(member: &Member) -> Result<TlsAcceptor> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(member.authority.as_bytes()) {
        roots.add(authority?)?;
    }
    let chain = CertificateDer::pem_slice_iter(member.certificate.as_bytes());
    let chain = chain.collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(member.key.as_bytes())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build()?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(Arc::new(config).into())
}

struct Acceptor {
    listener: TcpListener,
    tls: watch::Receiver<TlsAcceptor>,
    node: Arc<ControlPort>,
}

impl Acceptor {
    async fn run(self) {
        loop {
            let Ok((stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(ACCEPT_PAUSE_MS)).await;
                continue;
            };
            let tls = self.tls.borrow().clone();
            let node = self.node.clone();
            let wire = node.wire(stream);
            tokio::spawn(async move {
                let limit = Duration::from_millis(HANDSHAKE_MS);
                // A failed handshake is visible to the client and needs no handling here.
                if let Ok(Ok(stream)) = tokio::time::timeout(limit, tls.accept(wire)).await {
                    node.serve(stream).await;
                }
            });
        }
    }
}

/// The control port of one node.
struct ControlPort {
    pod: String,
    shared: Arc<Shared>,
    counts: Arc<Counts>,
    killed: CancellationToken,
}

type Operator = NodeSession<TlsStream<MeteredStream>>;

impl ControlPort {
    fn wire(&self, stream: TcpStream) -> MeteredStream {
        // This fails only on a socket that is about to close.
        let _ = stream.set_nodelay(true);
        MeteredStream::new(stream, self.killed.clone(), self.counts.clone())
    }

    async fn serve(&self, stream: TlsStream<MeteredStream>) {
        count(&self.counts.sessions);
        tokio::select! {
            // Ignore session errors: the operator reconnects.
            _ = self.session(NodeSession::new(stream)) => {}
            () = self.killed.cancelled() => {}
        }
    }

    /// Runs until the operator disconnects, the node is killed, or an error occurs.
    async fn session(&self, mut operator: Operator) -> Result<()> {
        let mut changed = self.shared.changed.subscribe();
        let mut last_sent = None;
        loop {
            let mut report = self.report()?;
            if last_sent.as_ref() != Some(&report) {
                last_sent = Some(report.clone());
                self.send_report(&mut operator, &report)?;
            }
            tokio::select! {
                command = operator.recv() => {
                    let command = command?.context("the operator disconnected")?;
                    count(&self.counts.commands);
                    let sequence = command.sequence;
                    self.execute(command)?;
                    report = self.report()?;
                    last_sent = Some(report.clone());
                    report.answers = sequence;
                    self.send_report(&mut operator, &report)?;
                }
                changed = changed.changed() => changed?,
            }
        }
    }

    fn report(&self) -> Result<v1::Report> {
        let report = self.shared.cluster().report(&self.pod);
        report.context("the node is no longer running")
    }

    fn send_report(&self, operator: &mut Operator, report: &v1::Report) -> Result<()> {
        count(&self.counts.reports);
        let Some(falsify) = &self.shared.falsifier else {
            return Ok(operator.send(report)?);
        };
        let mut wrong = report.clone();
        falsify(&mut wrong);
        Ok(operator.send(&wrong)?)
    }

    fn execute(&self, command: v1::Order) -> Result<()> {
        match command.order {
            Some(v1::order::Order::PushView(push)) => {
                let Some(view) = push.view else { return Ok(()) };
                let view = View::try_from(view)?;
                let awaited: Result<BTreeSet<NodeId>, _> =
                    push.await_nodes.into_iter().map(NodeId::try_from).collect();
                let awaited = awaited?;
                self.shared
                    .change(|cluster| cluster.push(&self.pod, view, awaited));
            }
            Some(v1::order::Order::StepDown(command)) => {
                self.shared
                    .change(|cluster| cluster.step_down(&self.pod, Epoch(command.epoch)));
            }
            _ => {}
        }
        Ok(())
    }
}
