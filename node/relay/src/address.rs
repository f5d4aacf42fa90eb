//! Where nodes are: as the user names them, and as resolved.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use crate::limits::PROBE_PORT_DEFAULT;

/// A value of `--nodes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// A DNS name or an IP address, without brackets.
    pub host: String,
    client_port: u16,
    probe_port: u16,
}

impl Seed {
    /// The node at one of this name's addresses.
    pub fn at(&self, ip: IpAddr) -> NodeAddress {
        NodeAddress {
            ip,
            client_port: self.client_port,
            probe_port: self.probe_port,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (host, ports) = if let Some(bracketed) = text.strip_prefix('[') {
            let parts = bracketed.split_once("]:");
            parts.filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?
        } else {
            let in_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            let parts = text.split_once(':');
            parts.filter(|(host, _)| !host.is_empty() && host.chars().all(in_name))?
        };
        let port = |text: &str| text.parse().ok().filter(|port| *port != 0);
        let (client_port, probe_port) = match ports.split_once(':') {
            Some((client, probe)) => (port(client)?, port(probe)?),
            None => (port(ports)?, PROBE_PORT_DEFAULT),
        };
        Some(Self {
            host: host.to_owned(),
            client_port,
            probe_port,
        })
    }
}

impl FromStr for Seed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let seed = Self::parse(text).ok_or(
            "must be HOST:PORT or HOST:PORT:PROBE_PORT, such as db-nodes:2379, \
             10.0.0.5:8100:2382 or [fd00::5]:2379",
        )?;
        if seed.client_port == seed.probe_port {
            return Err("PORT must be the nodes' client port, which is not their probe port");
        }
        Ok(seed)
    }
}

/// One address of a node. It is displayed as its client port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeAddress {
    pub ip: IpAddr,
    pub client_port: u16,
    pub probe_port: u16,
}

impl NodeAddress {
    pub fn client(self) -> SocketAddr {
        (self.ip, self.client_port).into()
    }

    pub fn probe(self) -> SocketAddr {
        (self.ip, self.probe_port).into()
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client().fmt(f)
    }
}

#[cfg(test)]
mod tests;
