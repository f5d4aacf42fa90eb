//! Rewinds against real nodes, and the link through which the tests interrupt them.

mod etcd;
mod zeo;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use standby_rewind::{Display, Error, Primary, Socket};
use standby_testkit::LoopbackCluster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;

use crate::support::take_over;

const DISPLAY: Display = Display {
    rows: 20,
    quiet: true,
};

/// What becomes of a request that is held. Dropping the sender closes the connection instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    Pass,
    /// The node gets the request, and the connection closes in place of the reply.
    LoseReply,
}

struct Trap {
    text: &'static str,
    skipped: usize,
    sprung: oneshot::Sender<oneshot::Sender<Then>>,
}

/// The way to a cluster's primary.
#[derive(Clone)]
struct Link {
    address: Arc<Mutex<String>>,
    trap: Arc<Mutex<Option<Trap>>>,
    tls: Option<TlsConnector>,
}

impl Link {
    fn to(cluster: &LoopbackCluster) -> Self {
        let certificate = cluster
            .certificates()
            .filter(|_| cluster.node(0).client_tls() == Some("mutual"));
        Self {
            address: Arc::new(cluster.node(0).client_address().into()),
            trap: Arc::default(),
            tls: certificate
                .map(|certificates| certificates.user("plugin").expect("a certificate").into()),
        }
    }

    /// Holds the request with `text` that follows `skipped` others. Resolves when it is held.
    fn hold(
        &self,
        text: &'static str,
        skipped: usize,
    ) -> impl Future<Output = oneshot::Sender<Then>> + use<> {
        let (sprung, held) = oneshot::channel();
        *self.trap.lock() = Some(Trap {
            text,
            skipped,
            sprung,
        });
        async { held.await.expect("the link exists") }
    }

    /// Kills node 0, and leads to node 1 once that serves.
    async fn fail_over(&self, cluster: &mut LoopbackCluster) {
        cluster.kill(0).expect("the node is running");
        cluster.start_node(0).await.expect("restart");
        take_over(cluster, 1, 0).await;
        *self.address.lock() = cluster.node(1).client_address();
    }

    fn spring(&self, sent: &[u8]) -> Option<oneshot::Receiver<Then>> {
        let trap = self.trap.lock().take_if(|trap| {
            let matches = String::from_utf8_lossy(sent).contains(trap.text);
            let is_due = matches && trap.skipped == 0;
            trap.skipped -= usize::from(matches && !is_due);
            is_due
        })?;
        let (verdict, then) = oneshot::channel();
        trap.sprung.send(verdict).ok().map(|()| then)
    }

    async fn carry(self, client: DuplexStream, node: Box<dyn Socket>) -> io::Result<()> {
        let (mut requests, mut back) = tokio::io::split(client);
        let (mut replies, mut on) = tokio::io::split(node);
        let loses_reply = AtomicBool::new(false);
        let up = async {
            let mut bytes = vec![0; 1 << 20];
            while let count @ 1.. = requests.read(&mut bytes).await? {
                if let Some(then) = self.spring(&bytes[..count]) {
                    let then = then.await.map_err(io::Error::other)?;
                    loses_reply.store(then == Then::LoseReply, Ordering::SeqCst);
                }
                on.write_all(&bytes[..count]).await?;
                on.flush().await?;
            }
            Ok(())
        };
        let down = async {
            let mut bytes = vec![0; 1 << 16];
            while let count @ 1.. = replies.read(&mut bytes).await?
                && !loses_reply.load(Ordering::SeqCst)
            {
                back.write_all(&bytes[..count]).await?;
            }
            Ok(())
        };
        tokio::select! {
            result = up => result,
            result = down => result,
        }
    }
}

impl Primary for Link {
    async fn connect(&mut self) -> io::Result<Box<dyn Socket>> {
        let address = self.address.lock().clone();
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let node: Box<dyn Socket> = match &self.tls {
            Some(tls) => Box::new(
                tls.connect("node-0".try_into().expect("a name"), socket)
                    .await?,
            ),
            None => Box::new(socket),
        };
        let (near, far) = tokio::io::duplex(1 << 20);
        tokio::spawn(self.clone().carry(far, node));
        Ok(Box::new(near))
    }
}

/// Runs `work`, and `fault` beside it. The work must not end first.
async fn with_fault<T>(work: impl Future<Output = T>, fault: impl Future<Output = ()>) -> T {
    let mut work = Box::pin(work);
    tokio::select! {
        biased;
        () = Box::pin(fault) => work.await,
        _ = &mut work => panic!("the rewind ended before the fault"),
    }
}

/// Asserts the error's variant, and a part of its message.
#[track_caller]
fn assert_fails<T>(result: Result<T, Error>, variant: &str, part: &str) {
    let Err(error) = result else {
        panic!("it succeeded instead of failing with {part:?}");
    };
    let is_expected = format!("{error:?}").starts_with(variant) && error.to_string().contains(part);
    assert!(is_expected, "{error:?}");
}
