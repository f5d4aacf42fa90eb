//! The driver's handling of ordered commands: appending them, closing the writer when the node
//! stops being primary, and pausing bulk data.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use standby_core::replica::{SessionId, Status};
use standby_core::{Index, Loss};

use super::Driver;
use crate::limits::BULK_APPLY_LAG_BYTES;
use crate::replication::ordered::Usage;

/// The driver's record of ordered commands.
#[derive(Default)]
pub(super) struct Ordered {
    /// Whether the queue accepts writers.
    accepting: bool,
    /// The data-loss approval in effect when it began to accept them.
    loss: Option<Loss>,
    /// The last index and the size of each uncommitted batch.
    batches: VecDeque<(Index, Usage)>,
    /// The applied index that each follower last reported.
    pub applied: BTreeMap<SessionId, Index>,
}

impl<O: Send + 'static> Driver<O> {
    /// Makes the queue accept commands exactly while this node is primary. Must run before the
    /// replica's outputs, so that a flush fails before another primary's entries are applied.
    pub(super) fn update_writer(&mut self) {
        let accepts = self.accepts_commands();
        let loss = self.parts.replica.view().and_then(|view| view.loss);
        // A forced promotion starts a new history, even on the same node.
        if self.ordered.accepting && (!accepts || loss != self.ordered.loss) {
            self.close_writer();
        }
        if accepts && !self.ordered.accepting {
            (self.ordered.accepting, self.ordered.loss) = (true, loss);
            self.parts.shared.clients.ordered.start_accepting();
        }
    }

    /// Closes the writer, and returns the commands that were not appended yet.
    fn close_writer(&mut self) -> Vec<Bytes> {
        self.ordered.accepting = false;
        self.ordered.batches.clear();
        self.parts.shared.clients.ordered.stop_accepting()
    }

    /// Appends the queued commands as one batch.
    pub(super) fn append_ordered(&mut self) {
        self.update_writer();
        if !self.ordered.accepting {
            return;
        }
        let batch = self.parts.shared.clients.ordered.take();
        if let Some(last) = self.append(batch.commands) {
            self.ordered.batches.push_back((last, batch.usage));
        }
        for reply in batch.flushes {
            // The caller may have stopped waiting.
            let _ = reply.send(self.parts.replica.log().last().index);
        }
    }

    /// Closes the writer and appends its last commands, so that they reach the standby (V8).
    pub(super) fn drain_writer(&mut self) {
        self.update_writer();
        let commands = self.close_writer();
        self.append(commands);
    }

    /// Appends commands, and returns the index of the last one.
    fn append(&mut self, commands: Vec<Bytes>) -> Option<Index> {
        if commands.is_empty() {
            return None;
        }
        let proposed = self.append_commands(commands);
        proposed.expect("the queue holds commands only while the replica accepts them");
        let last = self.parts.replica.log().last().index;
        self.in_flight.push_back(last);
        Some(last)
    }

    /// Releases the capacity of the batches up to `commit`. Returns whether a client may be waiting
    /// for any of the committed entries.
    pub(super) fn commit_ordered(&mut self, commit: Index) -> bool {
        let batches = &mut self.ordered.batches;
        let awaited = !batches.is_empty();
        while let Some((_, usage)) = batches.pop_front_if(|(last, _)| *last <= commit) {
            self.parts.shared.clients.ordered.committed(usage);
        }
        awaited
    }

    /// Pauses bulk data while this node or an awaited one has much left to apply. A promoted node
    /// serves only after it has applied its whole log.
    pub(super) fn pace_bulk_data(&self, status: &Status) {
        let shared = &self.parts.shared;
        if !shared.clients.ordered.has_writer() {
            return;
        }
        let awaited = status.peers.iter().filter(|peer| peer.awaited);
        let applied = awaited.filter_map(|peer| self.ordered.applied.get(&peer.session?));
        let slowest = applied.copied().fold(shared.applied(), Index::min);
        let lag_bytes = self.parts.tail.bytes_after(slowest);
        shared
            .clients
            .ordered
            .set_apply_lags(lag_bytes > BULK_APPLY_LAG_BYTES);
    }
}
