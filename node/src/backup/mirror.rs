//! The `mirror` command: connects a [`Mirror`] to the operator and to the nodes' control ports.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use standby_archive::{Error, Result};
use standby_control::session::NodeSession;
use standby_control::{CONTROL_PORT, v1};
use standby_interface::{LEVEL_MAX, Stream};
use standby_mirror::{Mirror, SourceOptions};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::{process_error, start_logging, termination};
use crate::control::{self, CloseReason, Responder};
use crate::limits::{CONTROL_SILENT_MS, HANDSHAKE_MS};
use crate::logging::Logging;
use crate::peers::dialer::connect;
use crate::peers::network::Tcp;
use crate::tls::Tls;

/// The flags of `mirror`.
#[derive(Debug, Args)]
#[group(id = "mirror")]
pub struct Options {
    /// The ID of the cluster, which `restore --follow` has filled.
    #[arg(long, value_name = "ID", requires = "etcd_endpoints")]
    cluster_id: String,

    /// Listen address for the operator.
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = ([0, 0, 0, 0], CONTROL_PORT).into())]
    control_listen: SocketAddr,

    /// Directory with tls.crt, tls.key and ca.crt, for its own control port and those of the nodes.
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,

    #[command(flatten)]
    source: SourceOptions,
    #[command(flatten)]
    logging: Logging,
}

struct Process {
    options: Options,
    /// A random ID for this run of the process.
    run: String,
    mirror: Mirror,
}

pub(crate) fn run(options: Options) -> Result<String> {
    start_logging(&options.logging, Some(&options.cluster_id), "mirror")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| process_error(&error))?;
    let cluster_ca = options.tls_dir.as_ref().map(|dir| dir.join("ca.crt"));
    let process = Arc::new(Process {
        mirror: Mirror::new(options.source.clone(), cluster_ca),
        run: uuid::Uuid::new_v4().simple().to_string(),
        options,
    });
    let result = runtime.block_on(process.serve());
    runtime.shutdown_background();
    result.map(|()| "the mirror stopped".to_owned())
}

async fn dial(node: v1::FeedSource, tls: Option<Tls>) -> io::Result<Box<dyn Stream>> {
    let stream = connect(&Tcp, &node.address).await?;
    let Some(tls) = tls else {
        return Ok(Box::new(stream));
    };
    let stream = tls.connect(stream, &node.name, Duration::from_millis(HANDSHAKE_MS));
    Ok(Box::new(stream.await.map_err(io::Error::other)?))
}

impl Process {
    async fn serve(self: Arc<Self>) -> Result<()> {
        let terminated = termination()?;
        let options = &self.options;
        let address = options.control_listen;
        let tls_dir = options.tls_dir.as_deref();
        let tls = control::start(
            Arc::clone(&self),
            address,
            tls_dir,
            CancellationToken::new(),
        );
        let tls = tls.map_err(Error::configuration)?;
        tracing::info!("mirror started");
        let running = self.mirror.run(
            &options.cluster_id,
            Box::new(move |node| Box::pin(dial(node, tls.clone()))),
        );
        tokio::select! {
            () = terminated => Ok(()),
            never = Box::pin(running) => match never {},
        }
    }

    /// A report that answers no command.
    fn report(&self) -> v1::Report {
        v1::Report {
            cluster_id: self.options.cluster_id.clone(),
            run: self.run.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            level_max: LEVEL_MAX,
            mirror: Some(self.mirror.report()),
            ..v1::Report::default()
        }
    }
}

impl Responder for Process {
    async fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        let mut operator = NodeSession::new(io);
        let mut changes = self.mirror.changes();
        let limit = Duration::from_millis(CONTROL_SILENT_MS);
        let mut report = self.report();
        loop {
            operator.send(&report)?;
            report = tokio::select! {
                _ = changes.changed() => self.report(),
                order = tokio::time::timeout(limit, operator.recv()) => {
                    let Some(order) = order.map_err(|_| CloseReason::Silent)?? else {
                        return Ok(());
                    };
                    let taken = match order.order {
                        Some(v1::order::Order::Mirror(config)) => self.mirror.configure(config),
                        Some(v1::order::Order::Ping(_)) => Ok(()),
                        _ => Err("a mirror does not take this command"),
                    };
                    v1::Report {
                        answers: order.sequence,
                        refused: taken.err().unwrap_or_default().to_owned(),
                        ..self.report()
                    }
                }
            };
        }
    }
}
