//! The sequence of a vote, which the server and the simulator both run.
//!
//! Serials are looked up before the lock is taken. Each commit that the connection delivers discards
//! the lookups of its objects, so only those are repeated under the lock.

use std::mem;
use std::ops::DerefMut;
use std::time::Duration;

use standby_zeo_protocol::{Oid, Tid};

use super::{ClientId, Conflict, Coordinator, Refusal, Transaction};

/// What the caller must do before it calls [`Vote::advance`] again.
///
/// From [`Step::Locked`] on the lock has no deadline, so no step may wait for the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Pass the newest revisions of these objects to [`Transaction::set_current`], and claim the
    /// disk space for the commit. Commits may be delivered between lookups.
    Prepare(Vec<Oid>),
    /// Wait until the lock is granted.
    AwaitLock,
    /// Deliver the published commits. Earlier holders of the lock may have pruned them from the
    /// coordinator's queue.
    Locked,
    /// Wait for a commit to be published, and deliver it.
    AwaitCommit,
    /// Pass the newest revisions of these objects to [`Transaction::set_current`].
    LookUp(Vec<Oid>),
    /// Merge the conflicts that need no client, and pass them to [`Transaction::store_merged`].
    Merge(Vec<Conflict>),
    /// Answer the client. It must resolve these conflicts and vote again, or may finish if there are
    /// none.
    Answer(Vec<Conflict>),
}

/// The connection that votes.
#[derive(Clone, Copy, Debug)]
pub struct Voter {
    /// Its place in the lock's queue.
    pub client: ClientId,
    /// The commits up to this one have been passed to every connection.
    pub delivered: Tid,
    /// The transaction's lookups reflect the commits up to this one.
    pub seen: Tid,
}

/// A deliberate bug for mutation tests. Only the `mutants` feature can enable one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A delivered commit does not discard the lookups of its objects.
    StaleLookupKept,
    /// The vote does not wait for commits that are queued but not published.
    QueuedCommitsIgnored,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    Prepared,
    Locked,
    Blocked(Tid),
    LookedUp,
    Merged(Vec<Conflict>),
}

/// The progress of a transaction's vote. After [`Step::Answer`] it is ready for the next vote.
#[derive(Debug, Default)]
pub struct Vote {
    state: State,
    #[cfg(feature = "mutants")]
    mutant: Option<Mutant>,
}

impl Vote {
    /// A vote with a deliberate bug, if one is given.
    #[cfg(feature = "mutants")]
    pub fn mutated(mutant: Option<Mutant>) -> Self {
        let state = State::Idle;
        Self { state, mutant }
    }

    /// Takes note of a published commit. The connection calls this for every commit while the
    /// transaction is open, also between votes.
    pub fn deliver(&self, transaction: &mut Transaction, changed: &[Oid]) {
        if !self.has(Mutant::StaleLookupKept) {
            transaction.forget(changed);
        }
    }

    /// Returns the next step. After a refusal the caller aborts the transaction and releases the lock.
    ///
    /// `coordinator` returns the coordinator and the monotonic time. It is called only when needed,
    /// so that a mutex around it is not held while the serials of a large transaction are compared.
    pub fn advance<C: DerefMut<Target = Coordinator>>(
        &mut self,
        transaction: &mut Transaction,
        voter: Voter,
        coordinator: impl FnOnce() -> (C, Duration),
    ) -> Result<Step, Refusal> {
        let step;
        (self.state, step) = match mem::take(&mut self.state) {
            State::Idle => (State::Prepared, Step::Prepare(transaction.pending())),
            State::Prepared => {
                let (mut coordinator, now) = coordinator();
                if coordinator.lock.acquire(voter.client, now) {
                    (State::Locked, Step::Locked)
                } else {
                    (State::Prepared, Step::AwaitLock)
                }
            }
            State::Locked => {
                let (mut coordinator, _) = coordinator();
                coordinator.prune(voter.delivered);
                let blocker = coordinator.blocker(transaction, voter.seen);
                drop(coordinator);
                match blocker.filter(|_| !self.has(Mutant::QueuedCommitsIgnored)) {
                    Some(tid) => (State::Blocked(tid), Step::AwaitCommit),
                    None => (State::LookedUp, Step::LookUp(transaction.pending())),
                }
            }
            State::Blocked(tid) if voter.seen < tid => (State::Blocked(tid), Step::AwaitCommit),
            State::Blocked(_) => (State::LookedUp, Step::LookUp(transaction.pending())),
            State::LookedUp => {
                let conflicts = transaction.conflicts()?;
                (State::Merged(conflicts.clone()), Step::Merge(conflicts))
            }
            State::Merged(mut conflicts) => {
                // A merged object is now based on the committed revision.
                conflicts
                    .retain(|conflict| transaction.serial(conflict.oid) == Some(conflict.read));
                let (mut coordinator, now) = coordinator();
                coordinator.conclude(voter.client, transaction, &conflicts, now)?;
                (State::Idle, Step::Answer(conflicts))
            }
        };
        Ok(step)
    }

    #[cfg(feature = "mutants")]
    fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    #[cfg(not(feature = "mutants"))]
    #[allow(clippy::unused_self, reason = "the same signature as with the feature")]
    const fn has(&self, _mutant: Mutant) -> bool {
        false
    }
}
