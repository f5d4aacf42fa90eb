//! Binds the node's ports, and shuts the node down if one stops being served.

use std::fmt::Display;

use anyhow::{Context as _, anyhow};
use standby_interface::{ListenAddress, Port};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::config::Config;

/// Moves a listener to another runtime, so that it stays responsive when this runtime's threads
/// hang on the disk.
pub(super) fn move_to_runtime(listener: TcpListener, to: &Handle) -> std::io::Result<TcpListener> {
    let listener = listener.into_std()?;
    let _entered = to.enter();
    TcpListener::from_std(listener)
}

/// The bound ports. They are bound before any is served, so that a port in use fails the startup.
pub(super) struct Ports {
    pub(super) client: Port,
    pub(super) read_only: Option<Port>,
    pub(super) ha: Option<Port>,
    pub(super) members: Vec<Port>,
    pub(super) peer: Option<TcpListener>,
    pub(super) control: Option<TcpListener>,
    pub(super) probe: Option<TcpListener>,
}

impl Ports {
    pub(super) async fn open(config: &Config, driver_thread: &Handle) -> anyhow::Result<Self> {
        let client = reserve(config.client_flag(), &config.client_address())?;
        let optional = |flag, address: Option<ListenAddress>| {
            address.map(|address| reserve(flag, &address)).transpose()
        };
        let read_only = optional("--read-only-listen", config.read_only_address())?;
        let ha = optional("--ha-listen", config.ha_address())?;
        let members = config.member_addresses().into_iter();
        let members = members
            .map(|address| reserve("--member-listen", &address))
            .collect::<Result<_, _>>()?;
        let mut peer = None;
        let mut control = None;
        let mut probe = None;
        if !config.standalone {
            if !config.never_promote {
                // A socket is tied to the runtime that creates it.
                let address = config.peer_listen;
                let opened = driver_thread.spawn(async move { bind("--peer-listen", address) });
                peer = Some(opened.await??);
            }
            control = Some(bind("--control-listen", config.control_listen)?);
        }
        if let Some(address) = config.probe_address() {
            probe = Some(bind("--probe-listen", address)?);
        }
        Ok(Self {
            client,
            read_only,
            ha,
            members,
            peer,
            control,
            probe,
        })
    }
}

fn reserve(flag: &str, address: &ListenAddress) -> anyhow::Result<Port> {
    Port::reserve(address).with_context(|| format!("cannot listen on {flag} {address}"))
}

fn bind(flag: &'static str, address: std::net::SocketAddr) -> anyhow::Result<TcpListener> {
    let bound = standby_interface::listen(address);
    bound.with_context(|| format!("cannot listen on {flag} {address}"))
}

/// Detects ports whose server has stopped. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct PortWatch {
    shutdown: CancellationToken,
    failures: mpsc::Sender<anyhow::Error>,
}

impl PortWatch {
    /// Watches ports until `shutdown`. The receiver yields the first failure.
    pub(super) fn until(shutdown: CancellationToken) -> (Self, mpsc::Receiver<anyhow::Error>) {
        let (failures, first) = mpsc::channel(1);
        (Self { shutdown, failures }, first)
    }

    /// Runs a port's server and reports if it stops early. A node without one of its ports looks
    /// alive but is useless, so it must exit and be restarted.
    pub(super) async fn port<E: Display>(
        self,
        flag: &'static str,
        server: impl Future<Output = Result<(), E>>,
    ) {
        let error = match server.await {
            Ok(()) if self.shutdown.is_cancelled() => return,
            Ok(()) => anyhow!("{flag}: the server stopped unexpectedly"),
            Err(error) => anyhow!("{flag}: the server failed: {error}"),
        };
        tracing::error!("{error}");
        // One error is enough to stop the process.
        let _ = self.failures.try_send(error);
    }
}

#[cfg(test)]
mod tests;
