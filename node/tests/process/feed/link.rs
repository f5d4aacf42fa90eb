//! A proxy that stands for the link between two locations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub struct Link {
    address: String,
    bytes: Arc<AtomicU64>,
    partitioned: watch::Sender<bool>,
}

impl Link {
    /// A link to `target` that breaks each connection after `limit` bytes from there.
    pub async fn to(target: String, limit: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let link = Self {
            address: listener.local_addr().expect("an address").to_string(),
            bytes: Arc::default(),
            partitioned: watch::Sender::new(false),
        };
        let bytes = Arc::clone(&link.bytes);
        let partitioned = link.partitioned.subscribe();
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let target = target.clone();
                let bytes = Arc::clone(&bytes);
                let mut partitioned = partitioned.clone();
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        _ = partitioned.wait_for(|cut| *cut) => {}
                        _ = relay(near, target, limit, &bytes) => {}
                    }
                });
            }
        });
        link
    }

    pub fn address(&self) -> String {
        self.address.clone()
    }

    /// The bytes passed on from the target.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::SeqCst)
    }

    pub fn set_partitioned(&self, partitioned: bool) {
        self.partitioned.send_replace(partitioned);
    }
}

async fn relay(
    mut near: TcpStream,
    target: String,
    limit: u64,
    bytes: &AtomicU64,
) -> std::io::Result<()> {
    let mut far = TcpStream::connect(target).await?;
    let ((mut requests, mut to_near), (replies, mut to_far)) = (near.split(), far.split());
    let mut replies = replies.take(limit);
    let mut buffer = vec![0; 64 << 10];
    let downstream = async {
        while let count @ 1.. = replies.read(&mut buffer).await? {
            bytes.fetch_add(count as u64, Ordering::SeqCst);
            to_near.write_all(&buffer[..count]).await?;
        }
        to_near.shutdown().await
    };
    // Read until the subscriber closes too. A reset would discard bytes that were already counted.
    let upstream = async {
        tokio::io::copy(&mut requests, &mut to_far).await?;
        to_far.shutdown().await
    };
    tokio::try_join!(downstream, upstream).map(drop)
}
