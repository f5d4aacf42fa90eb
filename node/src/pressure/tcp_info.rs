//! Reads one connection's `struct tcp_info` through `sock_diag(7)`, as `ss -i` does. Unlike
//! `getsockopt`, that needs neither unsafe code nor the socket itself.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpStream;

/// The two addresses of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub struct Endpoints {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
}

impl Endpoints {
    /// `None` if the connection has already closed.
    #[must_use]
    pub fn of(stream: &TcpStream) -> Option<Self> {
        Some(Self {
            local: stream.local_addr().ok()?,
            remote: stream.peer_addr().ok()?,
        })
    }

    /// The address of the other side.
    #[must_use]
    pub const fn remote_ip(self) -> std::net::IpAddr {
        self.remote.ip()
    }
}

/// Counts of segments with data. They wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Segments {
    pub sent: u32,
    pub retransmitted: u32,
    /// Retransmissions that the peer did not need.
    pub duplicates: u32,
    pub received: u32,
    pub out_of_order: u32,
}

impl Segments {
    pub fn since(self, before: Self) -> Self {
        self.combine(before, u32::wrapping_sub)
    }

    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u32::saturating_add)
    }

    fn combine(self, other: Self, with: fn(u32, u32) -> u32) -> Self {
        Self {
            sent: with(self.sent, other.sent),
            retransmitted: with(self.retransmitted, other.retransmitted),
            duplicates: with(self.duplicates, other.duplicates),
            received: with(self.received, other.received),
            out_of_order: with(self.out_of_order, other.out_of_order),
        }
    }
}

/// The sending side of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Sending {
    /// The data that fits in one segment.
    pub segment_bytes: usize,
    /// The data that was written and is not acknowledged yet, whether or not it has left the host.
    pub unacknowledged_bytes: u32,
    /// The number of retransmitted segments.
    pub retransmitted: u32,
    /// The retransmissions or window probes in a row that the peer has not answered.
    pub unanswered: u8,
}

impl Sending {
    /// Reads the state of an established connection.
    pub fn read(endpoints: Endpoints) -> io::Result<Self> {
        query(endpoints).map(|(_, sending)| sending)
    }
}

/// The counters of an established connection.
pub(super) fn read(endpoints: Endpoints) -> io::Result<Segments> {
    query(endpoints).map(|(segments, _)| segments)
}

#[cfg(not(target_os = "linux"))]
fn query(_: Endpoints) -> io::Result<(Segments, Sending)> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn query(Endpoints { local, remote }: Endpoints) -> io::Result<(Segments, Sending)> {
    use std::io::Read as _;

    use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
    use netlink_packet_sock_diag::inet::nlas::Nla;
    use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
    use netlink_packet_sock_diag::{
        AF_INET, AF_INET6, AF_NETLINK, IPPROTO_TCP, SockDiagMessage, TCP_ESTABLISHED,
    };
    use socket2::{Socket, Type};

    const NETLINK_SOCK_DIAG: i32 = 4;

    let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if local.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::INFO,
        states: StateFlags::all(),
        socket_id: SocketId {
            source_address: local.ip(),
            source_port: local.port(),
            destination_address: remote.ip(),
            destination_port: remote.port(),
            interface_id: 0,
            cookie: [0xff; 8], // This matches any socket.
        },
    }));
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    // The kernel queues its reply before `send` returns.
    let (domain, kind) = (i32::from(AF_NETLINK).into(), Type::DGRAM.nonblocking());
    let mut socket = Socket::new(domain, kind, Some(NETLINK_SOCK_DIAG.into()))?;
    socket.send(&bytes)?;
    let mut buffer = [0; 4096];
    let length = socket.read(&mut buffer)?;
    let reply = NetlinkMessage::deserialize(&buffer[..length]).map_err(io::Error::other)?;
    // For a connection that has closed, the kernel may describe the listener instead.
    if let NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(reply)) = reply.payload
        && reply.header.state == TCP_ESTABLISHED
    {
        for attribute in &reply.nlas {
            let Nla::TcpInfo(info) = attribute else {
                continue;
            };
            let segments = Segments {
                sent: info.data_segs_out,
                retransmitted: info.total_retrans,
                duplicates: info.dsack_dups,
                received: info.data_segs_in,
                out_of_order: info.rcv_ooopack,
            };
            let sending = Sending {
                segment_bytes: info.snd_mss as usize,
                unacknowledged_bytes: reply.header.send_queue,
                retransmitted: info.total_retrans,
                unanswered: info.retransmits.max(info.probes),
            };
            return Ok((segments, sending));
        }
    }
    Err(io::Error::other("the kernel's reply has no counters"))
}
