//! The node's implementation of [`Writer`].

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use standby_core::Index;
use standby_interface::{
    OrderedReplication, ReplicationError, ReplicationFuture, ReserveUse, Writer,
};
use tokio::sync::{mpsc, oneshot};

use super::admission::{check_entry_size, check_reserve};
use super::ordered::Term;
use super::{Command, NodeReplication, Shared};

impl<O: Send + 'static> OrderedReplication<O> for NodeReplication<O> {
    fn writer(&self) -> Result<Arc<dyn Writer>, ReplicationError> {
        Ok(Arc::new(NodeWriter::open(&self.shared, &self.driver)?))
    }
}

/// Submits commands to the driver until the node stops being primary.
pub(crate) struct NodeWriter {
    term: Term,
    shared: Arc<Shared>,
    driver: mpsc::UnboundedSender<Command>,
}

impl NodeWriter {
    /// Opens a writer, and closes the previous one.
    pub(crate) fn open(
        shared: &Arc<Shared>,
        driver: &mpsc::UnboundedSender<Command>,
    ) -> Result<Self, ReplicationError> {
        Ok(Self {
            term: shared.clients.ordered.open()?,
            shared: Arc::clone(shared),
            driver: driver.clone(),
        })
    }

    fn wake_driver(&self) -> Result<(), ReplicationError> {
        let sent = self.driver.send(Command::Proposed);
        sent.map_err(|_| self.close(ReplicationError::ShuttingDown))
    }

    /// Closes the writer because of `error`, so that no later command leaves a gap.
    fn close(&self, error: ReplicationError) -> ReplicationError {
        self.shared.clients.ordered.close(&self.term);
        error
    }

    /// Waits until the commands submitted so far are applied, or returns `None` if they were
    /// dropped.
    async fn applied(&self, appended: oneshot::Receiver<Index>) -> Option<()> {
        let index = appended.await.ok()?;
        let mut applied = self.shared.watch_applied();
        applied.wait_for(|now| *now >= index).await.ok()?;
        // After the writer closes, another primary's entry may take that index.
        self.shared.clients.ordered.check_open(&self.term).ok()
    }
}

impl Writer for NodeWriter {
    fn submit(&self, payload: Bytes) -> Result<(), ReplicationError> {
        check_entry_size(&self.shared, payload.len()).map_err(|error| self.close(error))?;
        if self.shared.clients.ordered.submit(&self.term, payload)? {
            self.wake_driver()?;
        }
        Ok(())
    }

    fn reserve(&self, bytes: u64, reserve: ReserveUse) -> Result<(), ReplicationError> {
        let uncommitted = self.shared.clients.ordered.check_capacity(&self.term)?;
        check_reserve(&self.shared, bytes.saturating_add(uncommitted), reserve)
    }

    fn bulk_capacity(&self, bytes: u64) -> ReplicationFuture<'_, ()> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Box::pin(async move {
            tokio::select! {
                biased;
                granted = self.shared.clients.ordered.grant_bulk(&self.term, bytes) => granted,
                () = self.term.closed() => Err(ReplicationError::NotPrimary),
            }
        })
    }

    fn flush(&self) -> ReplicationFuture<'_, ()> {
        // Queued now rather than when first polled, so that it does not wait for later batches.
        let (reply, appended) = oneshot::channel();
        let requested = self.shared.clients.ordered.request_flush(&self.term, reply);
        let requested = requested.map_err(|_| ReplicationError::RoleLost);
        let requested = requested.and_then(|wake| if wake { self.wake_driver() } else { Ok(()) });
        Box::pin(async move {
            requested?;
            tokio::select! {
                biased;
                applied = self.applied(appended) => applied.ok_or(ReplicationError::RoleLost),
                () = self.term.closed() => Err(ReplicationError::RoleLost),
            }
        })
    }

    fn closed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.term.closed())
    }
}

#[cfg(test)]
mod tests;
