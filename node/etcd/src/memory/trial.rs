//! Lets a connection that [has no token](super::admission) show what it wants before it is held.
//!
//! A gRPC client gives up on a silent connection after 20 s and dials again, so a held crowd would take every token
//! for good. On trial, calls that end by themselves are served, and lasting ones are left unanswered. A client with
//! such a call is then held. It has received the node's settings, so it waits instead of dialing.

use std::sync::Arc;
use std::time::Duration;

use super::admission::Admission;
use super::charged::MEMORY_CONNECTION_BYTES;
use super::pressure::Usage;

/// The interval at which a trial is [reviewed](Trial::review).
pub(crate) const TRIAL_REVIEW: Duration = Duration::from_millis(25);
/// A trial lasts for this many reviews, which covers a handshake, a login and a few calls.
const TRIAL_REVIEWS_MAX: u32 = 120;
/// A client is held after this many reviews without another call. Its first request has arrived by then.
const QUIET_REVIEWS: u32 = 3;
/// A trial is young for this many reviews, within which that of a client with a stream ends.
const YOUNG_REVIEWS: u32 = 8;
/// How long a connection waits for its trial. No other is accepted meanwhile.
const TRIAL_WAIT: Duration = Duration::from_secs(2);

/// Counts the trials in progress, each of which has a clone.
#[derive(Debug, Default)]
pub(super) struct Places {
    all: Arc<()>,
    young: Arc<()>,
}

impl Places {
    /// Whether a connection that has `waited` gets a trial. It waits only for what ends soon, because idle clients
    /// keep their places for seconds.
    pub fn admit(&self, usage: Usage, waited: Duration) -> Admission {
        let [all, young] =
            [&self.all, &self.young].map(|places| Arc::strong_count(places) as u64 - 1);
        let is_full = all >= usage.negligible() / MEMORY_CONNECTION_BYTES;
        if usage.is_busy() || waited >= TRIAL_WAIT || (is_full && young < all / 2) {
            Admission::Hold
        } else if is_full || usage.is_exhausted() {
            Admission::Wait
        } else {
            Admission::Serve
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Continue,
    /// Only the socket is kept.
    Hold,
    /// The client is asked to leave, and the trial goes on until it has.
    Dismiss,
}

#[derive(Debug)]
pub(super) struct Trial {
    _place: Arc<()>,
    young_place: Option<Arc<()>>,
    pub has_lasting_call: bool,
    reviews: u32,
    quiet_reviews: u32,
}

impl Trial {
    pub fn new(places: &Places) -> Self {
        Self {
            _place: Arc::clone(&places.all),
            young_place: Some(Arc::clone(&places.young)),
            has_lasting_call: false,
            reviews: 0,
            quiet_reviews: 0,
        }
    }

    /// A connection that `is_busy` has a call in progress, whose outcome its client must learn.
    pub fn review(&mut self, is_busy: bool) -> Verdict {
        self.reviews += 1;
        self.young_place.take_if(|_| self.reviews >= YOUNG_REVIEWS);
        let only_waits = self.has_lasting_call && !is_busy;
        self.quiet_reviews = if only_waits {
            self.quiet_reviews + 1
        } else {
            0
        };
        if self.quiet_reviews >= QUIET_REVIEWS {
            Verdict::Hold
        } else if self.reviews == TRIAL_REVIEWS_MAX {
            Verdict::Dismiss
        } else {
            Verdict::Continue
        }
    }
}

#[cfg(test)]
mod tests;
