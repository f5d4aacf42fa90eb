//! Finds connections to a working node that lose every packet, as after a firewall has forgotten them.
//!
//! TCP keepalives cover an idle connection, but stop while data is unacknowledged. `TCP_USER_TIMEOUT`
//! would also end the connection of a slow reader, whose kernel answers every probe. So the relay asks
//! the kernel about each connection that has sent something and then received nothing.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::Poll;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::kernel::Kernel;
use crate::limits::UNANSWERED_MAX;

/// One connection to a node.
#[derive(Debug)]
pub struct Flow {
    local: SocketAddr,
    remote: SocketAddr,
    /// Whether data was written since all was last known to be acknowledged.
    pub has_sent: AtomicBool,
    /// Whether data has arrived since the last check.
    pub has_received: AtomicBool,
    is_lost: AtomicBool,
    waker: AtomicWaker,
}

impl Flow {
    /// Resolves once the connection loses every packet.
    pub fn lost(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_lost.load(Relaxed) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
    }

    fn check<K: Kernel>(&self) {
        if self.has_received.swap(false, Relaxed) || !self.has_sent.load(Relaxed) {
            return;
        }
        match K::delivery(self.local, self.remote) {
            Some(delivery) if delivery.unanswered >= UNANSWERED_MAX => {
                self.is_lost.store(true, Relaxed);
                self.waker.wake();
            }
            Some(delivery) if !delivery.is_complete => {}
            _ => self.has_sent.store(false, Relaxed),
        }
    }
}

/// All connections to nodes.
#[derive(Debug, Default)]
pub struct Flows(Mutex<Vec<Weak<Flow>>>);

impl Flows {
    pub fn add(&self, server: &TcpStream) -> io::Result<Arc<Flow>> {
        let flow = Arc::new(Flow {
            local: server.local_addr()?,
            remote: server.peer_addr()?,
            has_sent: false.into(),
            has_received: false.into(),
            is_lost: false.into(),
            waker: AtomicWaker::new(),
        });
        self.0.lock().push(Arc::downgrade(&flow));
        Ok(flow)
    }

    /// Checks every connection, and forgets those that have closed.
    pub async fn check<K: Kernel>(&self) {
        let mut flows = std::mem::take(&mut *self.0.lock());
        flows.retain(|flow| flow.strong_count() > 0);
        for flow in flows.iter().filter_map(Weak::upgrade) {
            flow.check::<K>();
            // Thousands of system calls in a row would delay the clients.
            tokio::task::coop::consume_budget().await;
        }
        self.0.lock().append(&mut flows);
    }
}
