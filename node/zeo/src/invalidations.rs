//! Passes published commits from the apply thread to the connections.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use standby_interface::Limit;
use standby_zeo_protocol::Oid;
use standby_zeo_store::{Committed, Observer};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::commit::ClientId;
use crate::limits::{INVALIDATED_OIDS_MAX, INVALIDATIONS_MAX};

/// A flag that one task raises and another one takes.
#[derive(Debug, Default)]
pub(crate) struct Flag(AtomicBool);

impl Flag {
    pub(crate) fn raise(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(crate) fn take(&self) -> bool {
        self.0.load(Ordering::SeqCst) && self.0.swap(false, Ordering::SeqCst)
    }
}

/// The signals that other tasks send to a connection.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    /// Notified after a flag is raised.
    pub(crate) wake: Notify,
    /// Commits are queued.
    commits: Flag,
    /// The commit lock has been granted.
    pub(crate) granted: Flag,
    /// A pack has changed the database's size.
    pub(crate) resized: Flag,
    pub(crate) closing: CancellationToken,
    reason: Mutex<Option<&'static str>>,
}

impl Mailbox {
    /// Closes the connection, wherever it is waiting.
    pub(crate) fn close(&self, reason: &'static str) {
        self.reason.lock().get_or_insert(reason);
        self.closing.cancel();
    }

    pub(crate) fn close_reason(&self) -> &'static str {
        self.reason.lock().unwrap_or_default()
    }
}

struct Queue {
    mailbox: Arc<Mailbox>,
    commits: Vec<Committed>,
    /// The number of oids in `commits`.
    oids: usize,
    /// Whether commits were dropped because the client was too far behind. It gets no further ones.
    has_overflowed: bool,
}

/// The queues of the registered connections.
///
/// One lock covers all of them. So once any connection has taken a commit, every other one finds it
/// in its queue: no client learns of a commit while another can still be served the state before it.
#[derive(Default)]
pub struct Invalidations {
    queues: Mutex<BTreeMap<ClientId, Queue>>,
    /// The memory for the entries of all queues. The oids that they share may take as much again.
    bytes_max: Option<usize>,
}

impl Invalidations {
    /// Queues that disconnect the clients furthest behind, so as to stay within `bytes`.
    #[must_use]
    pub fn within(bytes: Option<u64>) -> Self {
        Self {
            queues: Mutex::default(),
            bytes_max: bytes.and_then(|bytes| usize::try_from(bytes / 2).ok()),
        }
    }

    /// The numbers of commits and of oids above which a queue overflows. While all queues together
    /// exceed their memory, each may have only an equal share of it.
    fn bounds(&self, queues: &BTreeMap<ClientId, Queue>) -> (usize, usize) {
        let bytes_max = self.bytes_max.unwrap_or(usize::MAX);
        let total_max = bytes_max / size_of::<Committed>();
        let total: usize = queues.values().map(|queue| queue.commits.capacity()).sum();
        let commits = if total > total_max {
            total_max / queues.len()
        } else {
            INVALIDATIONS_MAX
        };
        let oids = bytes_max / size_of::<Oid>();
        (
            commits.min(INVALIDATIONS_MAX),
            oids.min(INVALIDATED_OIDS_MAX),
        )
    }

    pub(crate) fn subscribe(
        self: &Arc<Self>,
        id: ClientId,
        mailbox: &Arc<Mailbox>,
    ) -> Subscription {
        let queue = Queue {
            mailbox: Arc::clone(mailbox),
            commits: Vec::new(),
            oids: 0,
            has_overflowed: false,
        };
        self.queues.lock().insert(id, queue);
        Subscription {
            invalidations: Arc::clone(self),
            mailbox: Arc::clone(mailbox),
            id,
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.queues.lock().len()
    }

    /// Has every connection send the database's size.
    pub(crate) fn announce_size(&self) {
        for queue in self.queues.lock().values() {
            queue.mailbox.resized.raise();
            queue.mailbox.wake.notify_one();
        }
    }
}

impl Observer for Invalidations {
    fn committed(&self, commits: &[Committed]) {
        let oids: usize = commits.iter().map(|commit| commit.oids.len()).sum();
        let mut woken = Vec::new();
        let mut queues = self.queues.lock();
        let (commits_max, oids_max) = self.bounds(&queues);
        for queue in queues.values_mut() {
            let mailbox = &queue.mailbox;
            if queue.has_overflowed || queue.commits.len() > commits_max || queue.oids > oids_max {
                // The connection is closed first, so that it never takes a list with a gap.
                mailbox.close("the client is too far behind with invalidations");
                mailbox.commits.raise();
                queue.commits = Vec::new();
                if !std::mem::replace(&mut queue.has_overflowed, true) {
                    Limit::SlowClient.record(None);
                }
                continue;
            }
            queue.commits.extend_from_slice(commits);
            queue.oids += oids;
            queue.mailbox.commits.raise();
            woken.push(Arc::clone(&queue.mailbox));
        }
        // The lock is released first, because each woken connection takes it at once.
        drop(queues);
        for mailbox in woken {
            mailbox.wake.notify_one();
        }
    }

    fn resynced(&self) {
        for queue in self.queues.lock().values() {
            queue.mailbox.close("the node was resynced from a snapshot");
        }
    }
}

/// A connection's queue of commits.
pub(crate) struct Subscription {
    invalidations: Arc<Invalidations>,
    mailbox: Arc<Mailbox>,
    id: ClientId,
}

impl Subscription {
    /// The commits since the last call, in order. `None` if some may be missing, in which case the
    /// connection is being closed.
    pub(crate) fn take(&self) -> Option<Vec<Committed>> {
        if !self.mailbox.commits.take() {
            return Some(Vec::new());
        }
        let mut queues = self.invalidations.queues.lock();
        let queue = queues.get_mut(&self.id)?;
        if self.mailbox.closing.is_cancelled() {
            return None;
        }
        queue.oids = 0;
        Some(mem::take(&mut queue.commits))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.invalidations.queues.lock().remove(&self.id);
    }
}
