//! A primary whose client port the test serves itself. It sends one report per connection, like a node
//! that has no role stream to spare.

use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::sync::Arc;

use socket2::{SockFilter, SockRef};
use standby_relay::report::Report;
use standby_testkit::{Relay, free_port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::support::binary;
use crate::zeo::client::TIMEOUT;

pub struct MockNode {
    clients: TcpListener,
    probes: Arc<TcpListener>,
}

impl MockNode {
    /// Starts a node, and a relay to it.
    pub async fn with_relay(flags: &[&str]) -> (Self, Relay) {
        let ports = [(); 2].map(|()| free_port().expect("a free port"));
        let bind = async |port| TcpListener::bind(("127.0.0.1", port)).await.expect("bind");
        let node = Self {
            clients: bind(ports[0]).await,
            probes: Arc::new(bind(ports[1]).await),
        };
        let probes = Arc::clone(&node.probes);
        tokio::spawn(async move {
            while let Ok((stream, _)) = probes.accept().await {
                tokio::spawn(answer_probe(stream));
            }
        });
        let nodes = format!("127.0.0.1:{}:{}", ports[0], ports[1]);
        let relay = Relay::start(binary(), &nodes, flags).await.expect("start");
        relay.wait_for("has_primary", 1).await.expect("polled");
        (node, relay)
    }

    /// Makes the kernel drop every packet to the probe port, as if the host were gone.
    pub fn go_silent(&self) {
        drop_packets(&*self.probes);
    }

    pub fn come_back(&self) {
        let detached = SockRef::from(&*self.probes).detach_filter();
        detached.expect("detach the filter");
    }

    /// Accepts connections until one delivers `greeting`. The relay may abandon earlier ones.
    pub async fn accept(&self, greeting: u8) -> TcpStream {
        let accepted = async {
            loop {
                let (mut server, _) = self.clients.accept().await.expect("accept");
                if let Ok(first) = server.read_u8().await {
                    assert_eq!(first, greeting);
                    return server;
                }
            }
        };
        timeout(TIMEOUT, accepted).await.expect("relayed")
    }

    /// The client's and the server's end of a relayed connection.
    pub async fn connect(&self, relay: &Relay) -> (TcpStream, TcpStream) {
        (greet(relay, 1).await, self.accept(1).await)
    }
}

/// Makes the kernel drop every packet to `socket`.
pub fn drop_packets(socket: &impl AsFd) {
    // The classic BPF program `ret #0`.
    let drop_all = [SockFilter::new(0x06, 0, 0, 0)];
    let attached = SockRef::from(socket).attach_filter(&drop_all);
    attached.expect("attach a filter");
}

async fn answer_probe(mut stream: TcpStream) -> std::io::Result<()> {
    if stream.read(&mut [0; 64]).await? == 0 {
        return Ok(());
    }
    let report = Report {
        cluster: "mock".to_owned(),
        epoch: 2,
        primary: true,
        reply: true,
        ..Report::default()
    };
    let line = serde_json::to_string(&report)? + "\n";
    stream.write_all(line.as_bytes()).await
}

/// Connects to the relay and sends one byte.
pub async fn greet(relay: &Relay, greeting: u8) -> TcpStream {
    let mut client = TcpStream::connect(relay.address()).await.expect("connect");
    client.write_u8(greeting).await.expect("send");
    client
}

/// Asserts that the connection ends with a reset, not with a regular close.
pub async fn assert_reset(stream: &mut TcpStream) {
    let read = timeout(TIMEOUT, stream.read_u8()).await.expect("ends");
    assert_eq!(
        read.map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}

/// Asserts that a new connection is reset, which may happen before `connect` returns.
pub async fn assert_rejected(relay: &Relay) {
    match TcpStream::connect(relay.address()).await {
        Ok(mut client) => assert_reset(&mut client).await,
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
    }
}

/// Asserts that a byte gets through in each direction.
pub async fn assert_relays(client: &mut TcpStream, server: &mut TcpStream) {
    client.write_u8(7).await.expect("send");
    server.write_u8(8).await.expect("send");
    let both = async { tokio::try_join!(server.read_u8(), client.read_u8()) };
    let both = timeout(TIMEOUT, both).await.expect("relayed");
    assert_eq!(both.expect("open"), (7, 8));
}
