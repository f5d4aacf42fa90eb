//! Whether and where an etcd node opens its HA port and its member ports.

use standby_core::route::{HA_PORT, MEMBER_PORTS};
use standby_interface::{InterfaceOptions as _, ListenAddress};

use super::{Config, InterfaceName};

impl Config {
    /// The listen address of the HA port, if the node has one.
    #[must_use]
    pub fn ha_address(&self) -> Option<ListenAddress> {
        if self.interface != InterfaceName::Etcd || self.standalone || self.never_promote {
            return None;
        }
        // Nodes that share a host have other client ports, and would compete for the default.
        let default = match self.client_address() {
            ListenAddress::Tcp(client) if client.port() == self.etcd.client_port() => {
                Some((client.ip(), HA_PORT).into())
            }
            _ => None,
        };
        let address = self.etcd.listen.ha_listen.or(default);
        address.map(ListenAddress::Tcp)
    }

    /// The listen addresses of the member ports.
    #[must_use]
    pub fn member_addresses(&self) -> Vec<ListenAddress> {
        let listen = &self.etcd.listen;
        let addresses = match self.ha_address() {
            Some(ListenAddress::Tcp(ha))
                if listen.ha_listen.is_none() && listen.member_listen.is_empty() =>
            {
                MEMBER_PORTS.map(|port| (ha.ip(), port).into()).to_vec()
            }
            _ => listen.member_listen.clone(),
        };
        addresses.into_iter().map(ListenAddress::Tcp).collect()
    }

    pub(super) fn check_ha(&self) -> Result<(), String> {
        if self.etcd.listen.ha_listen.is_some() && self.ha_address().is_none() {
            let flags = "--standalone or --never-promote";
            return Err(format!("--ha-listen cannot be used with {flags}"));
        }
        if !self.etcd.listen.member_listen.is_empty() && self.ha_address().is_none() {
            return Err("--member-listen needs an HA port; see --ha-listen".to_owned());
        }
        Ok(())
    }
}
