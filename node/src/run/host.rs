//! The services of the process that an interface's server uses besides replication.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustls_pki_types::CertificateDer;
use standby_core::NodeId;
use standby_interface::tls::Trust;
use standby_interface::{
    ClientIdentity, Connecting, DeclaredUsers, Host, InterfaceShared, SiteSecrets, Stream,
};

use crate::limits::HANDSHAKE_MS;
use crate::peers::dialer::{Addresses, connect};
use crate::peers::network::Tcp;
use crate::replication::Shared;
use crate::tls::{ClientPortTls, Tls};

/// The node's implementation of [`Host`].
pub(super) struct NodeHost {
    pub(super) shared: Arc<Shared>,
    pub(super) addresses: Addresses,
    pub(super) tls: Option<Tls>,
    pub(super) client_tls: Option<ClientPortTls>,
}

impl Host for NodeHost {
    fn disk_bytes(&self) -> u64 {
        self.shared.disk.total_bytes.load(Ordering::Relaxed)
    }

    fn shared(&self) -> &InterfaceShared {
        &self.shared.interface
    }

    fn set_memory(&self, state_bytes: u64, needed_limit_bytes: u64, full: bool) -> bool {
        let memory = &self.shared.memory;
        memory.state_bytes.store(state_bytes, Ordering::Relaxed);
        memory
            .needed_limit_bytes
            .store(needed_limit_bytes, Ordering::Relaxed);
        memory.full.swap(full, Ordering::Relaxed)
    }

    fn identify(&self, chain: &[CertificateDer<'_>]) -> ClientIdentity {
        let tls = self.client_tls.as_ref();
        tls.map_or_default(|tls| tls.identify(chain))
    }

    fn client_trust(&self) -> Trust {
        let tls = self.client_tls.as_ref();
        tls.map_or_default(ClientPortTls::trust)
    }

    fn site_secrets(&self) -> SiteSecrets {
        self.tls.as_ref().map_or_default(Tls::site_secrets)
    }

    fn declared_users(&self) -> DeclaredUsers {
        self.shared.control.users.clone()
    }

    fn connect<'a>(&'a self, node: &'a NodeId) -> Connecting<'a> {
        Box::pin(self.connect_to(node))
    }
}

impl NodeHost {
    async fn connect_to(&self, node: &NodeId) -> io::Result<Box<dyn Stream>> {
        let (scheme, address) = self.address_of(node)?;
        let stream = connect(&Tcp, &address).await?;
        // Use the target's scheme, not this node's: a TLS change is rolled out node by node.
        match (scheme.as_str(), &self.tls) {
            ("https", Some(tls)) => {
                let limit = Duration::from_millis(HANDSHAKE_MS);
                let stream = tls.connect(stream, &node.name, limit).await;
                Ok(Box::new(stream.map_err(io::Error::other)?))
            }
            ("http", _) => Ok(Box::new(stream)),
            (_, tls) => {
                let tls = tls.as_ref().map_or("no certificates", |_| "certificates");
                Err(io::Error::other(format!(
                    "{node} listens at {scheme}://{address}, and this node has {tls}"
                )))
            }
        }
    }

    /// The scheme and the `host:port` of a node's client URL.
    fn address_of(&self, node: &NodeId) -> io::Result<(String, String)> {
        let addresses = self.addresses.borrow();
        let url = addresses.0.iter().find(|peer| peer.name == node.name);
        let url = url.map(|peer| peer.client_url.as_str());
        let address = url.and_then(|url| url.split_once("://"));
        match address {
            Some((scheme, address)) => Ok((scheme.to_owned(), address.to_owned())),
            None => Err(io::Error::other(format!(
                "no valid client URL is known for {node}: {url:?}"
            ))),
        }
    }
}
