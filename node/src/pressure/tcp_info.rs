//! Reads one connection's `struct tcp_info` through `sock_diag(7)`, as `ss -i` does. Unlike
//! `getsockopt`, that needs neither unsafe code nor the socket itself.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpStream;

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
const INET_DIAG_INFO: u16 = 2;
/// The size of `nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The size of a request: `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The size of `inet_diag_msg`, which the attributes follow.
const MESSAGE_BYTES: usize = 72;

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
        query(endpoints, |reply| {
            let info = tcp_info(reply)?;
            Some(Self {
                segment_bytes: usize::try_from(word(info, 16)?).ok()?, // tcpi_snd_mss
                unacknowledged_bytes: word(reply, HEADER_BYTES + 60)?, // idiag_wqueue
                unanswered: *info.get(2..4)?.iter().max()?, // tcpi_retransmits, tcpi_probes
                retransmitted: word(info, 100)?,            // tcpi_total_retrans
            })
        })
    }
}

/// The counters of an established connection.
pub(super) fn read(endpoints: Endpoints) -> io::Result<Segments> {
    query(endpoints, segments)
}

fn query<T>(endpoints: Endpoints, parse: impl FnOnce(&[u8]) -> Option<T>) -> io::Result<T> {
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let protocol = Protocol::from(NETLINK_SOCK_DIAG);
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(protocol))?;
    // The kernel queues its reply before `send` returns.
    socket.set_nonblocking(true)?;
    socket.send(&request(endpoints))?;
    let mut reply = [0; 4096];
    let length = socket.read(&mut reply)?;
    parse(&reply[..length]).ok_or_else(|| io::Error::other("the kernel's reply has no counters"))
}

fn request(Endpoints { local, remote }: Endpoints) -> Vec<u8> {
    let address = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let family = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8], // sequence number and port ID
        &[family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0],
        &[0xff; 4], // any state
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &address(local),
        &address(remote),
        &[0; 4],    // any interface
        &[0xff; 8], // no cookie
    ]
    .concat()
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn word(bytes: &[u8], offset: usize) -> Option<u32> {
    field(bytes, offset).map(u32::from_ne_bytes)
}

/// The `struct tcp_info` in a reply.
fn tcp_info(reply: &[u8]) -> Option<&[u8]> {
    let short = |bytes, offset| field(bytes, offset).map(u16::from_ne_bytes);
    // For a connection that has closed, the kernel may describe the listener instead.
    if short(reply, 4)? != SOCK_DIAG_BY_FAMILY || *reply.get(HEADER_BYTES + 1)? != TCP_ESTABLISHED {
        return None;
    }
    let mut attributes = reply.get(HEADER_BYTES + MESSAGE_BYTES..)?;
    loop {
        let length = usize::from(short(attributes, 0)?);
        let value = attributes.get(4..length)?;
        if short(attributes, 2)? == INET_DIAG_INFO {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn segments(reply: &[u8]) -> Option<Segments> {
    let info = tcp_info(reply)?;
    let counter = |offset| word(info, offset);
    Some(Segments {
        retransmitted: counter(100)?,            // tcpi_total_retrans
        received: counter(152)?,                 // tcpi_data_segs_in
        sent: counter(156)?,                     // tcpi_data_segs_out
        duplicates: counter(216)?,               // tcpi_dsack_dups, since Linux 4.19
        out_of_order: counter(224).unwrap_or(0), // tcpi_rcv_ooopack, since Linux 5.4
    })
}
