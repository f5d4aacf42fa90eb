//! Leader election among operator replicas, as a pure function of the Lease last observed.
//!
//! A lease is timed on the local monotonic clock from when this replica saw it change; the holder's
//! wall clock is ignored. Leadership only keeps two operators from working against each other.
//! Safety depends on the views alone.
//!
//! A short lease cannot be renewed through a slow API server, which would leave no leader. A
//! candidate whose writes time out therefore writes a longer duration into the lease, and shortens
//! it again once responses are fast.
//!
//! A leader that cannot renew in time is *suspended*: it does nothing, but keeps what it knows. If
//! the lease still names it afterwards, no other replica has led in between, and it resumes. The
//! others leave it a moment for that, because a new leader must first learn about every cluster.

mod early;

use standby_core::Micros;

use self::early::Evidence;
pub use self::early::{ANNOTATION_HOLDER, Holder};
use crate::limits::{
    LEASE_CALL_MS, LEASE_DOUBLINGS_MAX, LEASE_QUICK_WRITES, LEASE_STRETCH_KEPT_MS,
    LEASE_SUSPENDED_MAX_MS,
};

/// The election's timing. The holder steps down before another replica may take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// A lease that has not changed for this long may be taken over.
    pub duration: Micros,
    /// The holder steps down if it has not renewed for this long. Must be less than `duration`.
    pub renew_deadline: Micros,
    /// The interval between renewals.
    pub renew_every: Micros,
    /// The polling interval after a failed call and while another replica holds the lease.
    pub retry_every: Micros,
}

impl Default for LeaseTimes {
    fn default() -> Self {
        Self {
            duration: Micros::from_millis(3_000),
            renew_deadline: Micros::from_millis(2_200),
            renew_every: Micros::from_millis(1_000),
            retry_every: Micros::from_millis(500),
        }
    }
}

impl LeaseTimes {
    /// Checks that the holder can step down before another replica takes over, and that there is a
    /// pause between API requests.
    pub fn check(&self) -> Result<(), String> {
        for (flag, time) in [
            ("lease-duration-ms", self.duration),
            ("lease-renew-deadline-ms", self.renew_deadline),
            ("lease-renew-every-ms", self.renew_every),
            ("lease-retry-every-ms", self.retry_every),
        ] {
            if time.as_millis() == 0 {
                return Err(format!("--{flag} is 0: it must be 1 or more"));
            }
        }
        if self.renew_every < self.renew_deadline && self.renew_deadline < self.duration {
            return Ok(());
        }
        Err(format!(
            "--lease-renew-every-ms {} must be below --lease-renew-deadline-ms {}, and that below \
             --lease-duration-ms {}",
            self.renew_every.as_millis(),
            self.renew_deadline.as_millis(),
            self.duration.as_millis(),
        ))
    }
}

/// The number of times the election's timing is doubled for a slow API server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Stretch(u32);

impl Stretch {
    const MAX: Self = Self(LEASE_DOUBLINGS_MAX);

    fn of(self, time: Micros) -> Micros {
        Micros(time.0.saturating_mul(1 << self.0))
    }

    /// The timeout of one call. It leaves the leader time for another attempt before its deadline.
    fn call_timeout(self, times: &LeaseTimes) -> Micros {
        Micros(self.of(times.renew_deadline).0 / 3).max(Micros::from_millis(LEASE_CALL_MS))
    }

    fn doubled(self) -> Self {
        Self(self.0 + 1).min(Self::MAX)
    }

    /// Halves the stretch if a call that lasted `took` would still fit into the timeout twice.
    fn relaxed(self, times: &LeaseTimes, took: Micros) -> Self {
        let half = Self(self.0.saturating_sub(1));
        if took.plus(took) <= half.call_timeout(times) {
            half
        } else {
            self
        }
    }
}

/// The kind of an API call on the lease. Admission webhooks delay only writes, so each kind has its
/// own timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Reads the lease.
    Read,
    /// Acquires, renews or releases the lease.
    Write,
}

/// The lease as read from the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedLease {
    /// The holder's identity. Empty if the lease was released.
    pub holder: String,
    /// The `resourceVersion`, which changes with every renewal.
    pub version: String,
    /// The duration that the holder asked for.
    pub duration: Micros,
    /// When this replica first saw this version.
    pub changed: Micros,
}

/// One replica's election state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Election {
    /// The lease as last observed. `None` if the object does not exist yet.
    pub observed: Option<ObservedLease>,
    /// When this replica's last successful write was *sent*. Other replicas time the lease from a
    /// later moment.
    renewed: Option<Micros>,
    reads: Stretch,
    /// Never grows while this replica leads, so its deadline stays below the duration in whichever
    /// of its writes the others have seen.
    writes: Stretch,
    /// The number of consecutive writes that would have succeeded with half the stretch.
    fast_writes: u32,
    /// When a write last timed out.
    last_write_timeout: Micros,
    evidence: Evidence,
    suspension: Option<Suspension>,
    /// When the observed version of the lease was first read again after an outage.
    outage_ended: Option<Micros>,
}

/// What a suspended leader remembers of its lease.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Suspension {
    since: Micros,
    /// The last version that it saw, if that is a number.
    version: Option<u64>,
}

impl Suspension {
    /// Whether what the leader knew is still valid, given that `lease` names it. An earlier version
    /// shows that the API server's store was restored from a backup.
    fn may_resume(&self, lease: &ObservedLease, now: Micros) -> bool {
        now.since(self.since).as_millis() < LEASE_SUSPENDED_MAX_MS
            && lease.version.parse().ok() >= self.version
    }
}

impl Election {
    /// Records an observation of the lease. Seeing the same version again does not restart its
    /// timer.
    pub fn observe(&mut self, holder: &str, version: &str, duration: Micros, now: Micros) {
        let same = self
            .observed
            .as_ref()
            .filter(|lease| lease.version == version);
        if same.is_none() {
            self.outage_ended = None;
        }
        self.observed = Some(ObservedLease {
            holder: holder.to_owned(),
            version: version.to_owned(),
            duration,
            changed: same.map_or(now, |lease| lease.changed),
        });
    }

    /// Whether this replica has acquired the lease. [`evaluate`] decides when it is lost.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.renewed.is_some()
    }

    /// Whether this replica has stopped leading, and may yet resume.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// Suspends the leader `me` after [`Verdict::Lost`]. Returns `false` if it cannot resume, in
    /// which case it must forget all it knows.
    pub fn suspend(&mut self, me: &str, now: Micros) -> bool {
        let was_leader = self.renewed.take().is_some();
        let held = self.held_by(me).filter(|_| was_leader);
        self.suspension = held.map(|lease| Suspension {
            since: now,
            version: lease.version.parse().ok(),
        });
        self.is_suspended()
    }

    fn held_by(&self, replica: &str) -> Option<&ObservedLease> {
        let lease = self.observed.as_ref();
        lease.filter(|lease| lease.holder == replica)
    }

    /// Records the response to a read that was sent at `sent`.
    pub fn record_read(&mut self, times: &LeaseTimes, sent: Micros, now: Micros) {
        let unread = now.since(self.evidence.read_at);
        if unread >= times.retry_every.plus(times.retry_every) {
            self.outage_ended.get_or_insert(now);
        }
        self.reads = self.reads.relaxed(times, now.since(sent));
        self.evidence.record_read(sent, now);
        // A follower never writes, so it would not otherwise learn that writes are fast again.
        if !self.is_leader()
            && now.since(self.last_write_timeout).as_millis() >= LEASE_STRETCH_KEPT_MS
        {
            self.writes = Stretch::default();
        }
    }

    /// Records a successful write by this replica that was sent at `sent`.
    pub fn record_write(
        &mut self,
        me: &str,
        version: &str,
        times: &LeaseTimes,
        sent: Micros,
        now: Micros,
    ) {
        self.observe(me, version, self.duration(times), now);
        self.renewed = Some(sent);
        self.suspension = None;
        let relaxed = self.writes.relaxed(times, now.since(sent));
        self.fast_writes = if relaxed < self.writes {
            self.fast_writes + 1
        } else {
            0
        };
        if self.fast_writes == LEASE_QUICK_WRITES {
            (self.writes, self.fast_writes) = (relaxed, 0);
        }
    }

    /// Records that a call timed out. A leader's timeouts are not extended: if only its own path to
    /// the API server is slow, another replica should lead.
    pub fn record_timeout(&mut self, call: Call, now: Micros) {
        match call {
            _ if self.is_leader() => {}
            Call::Read => self.reads = self.reads.doubled(),
            Call::Write => (self.writes, self.last_write_timeout) = (self.writes.doubled(), now),
        }
    }

    /// The timeout for the next call of this kind.
    #[must_use]
    pub fn call_timeout(&self, call: Call, times: &LeaseTimes) -> Micros {
        match call {
            Call::Read => self.reads.call_timeout(times),
            Call::Write => self.writes.call_timeout(times),
        }
    }

    /// The lease duration to request in the next write.
    #[must_use]
    pub fn duration(&self, times: &LeaseTimes) -> Micros {
        self.writes.of(times.duration)
    }

    /// How much longer this replica may lead without renewing. `None` if it is not the leader.
    #[must_use]
    pub fn remaining(&self, times: &LeaseTimes, now: Micros) -> Option<Micros> {
        let age = now.since(self.renewed?);
        Some(self.writes.of(times.renew_deadline).since(age))
    }
}

/// A replica's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Try to acquire the lease now, conditional on the version last observed.
    Acquire,
    /// The same, before the lease has expired, because the leader's host is silent.
    AcquireEarly,
    /// This replica leads and must renew now.
    Renew,
    /// This replica leads.
    Lead {
        /// The time until the next renewal.
        wait: Micros,
    },
    /// Another replica leads.
    Follow {
        /// The time until the next poll.
        wait: Micros,
    },
    /// This replica can no longer be sure that it leads, and must stop all leader work.
    Lost,
}

/// Decides the next step for the replica `me`.
#[must_use]
pub fn evaluate(election: &Election, me: &str, times: &LeaseTimes, now: Micros) -> Verdict {
    let held = election.held_by(me);
    let holds = held.is_some();
    if let Some(suspension) = &election.suspension
        && !held.is_some_and(|lease| suspension.may_resume(lease, now))
    {
        return Verdict::Lost;
    }
    if let Some(renewed) = election.renewed {
        let age = now.since(renewed);
        if !holds || age >= election.writes.of(times.renew_deadline) {
            return Verdict::Lost;
        }
        if age >= times.renew_every {
            return Verdict::Renew;
        }
        return Verdict::Lead {
            wait: times.renew_every.since(age),
        };
    }
    let Some(lease) = &election.observed else {
        return Verdict::Acquire;
    };
    // A lease in this replica's own name is left from its previous term, so there is no holder to
    // wait for.
    if lease.holder.is_empty() || holds {
        return Verdict::Acquire;
    }
    let unchanged = now.since(lease.changed);
    // Clamp the duration so that a bad value cannot block the election forever.
    let longest = Stretch::MAX.of(times.duration);
    let duration = lease.duration.clamp(times.duration, longest);
    // The outage has probably kept the holder from renewing too.
    let resumed_by = election.outage_ended.map(|at| at.plus(times.retry_every));
    let duration = duration.max(resumed_by.unwrap_or_default().since(lease.changed));
    if unchanged >= duration {
        return Verdict::Acquire;
    }
    let due = duration.min(election.overdue_after(times).unwrap_or(duration));
    if unchanged >= due {
        return Verdict::AcquireEarly;
    }
    Verdict::Follow {
        wait: election.poll_interval(times).min(due.since(unchanged)),
    }
}

#[cfg(test)]
mod tests;
