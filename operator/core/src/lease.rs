//! Leader election: what one replica of the operator should do, given the lease as it last saw it.
//!
//! A lease is timed from the moment *we* saw it change, on our own monotonic clock: the holder's wall
//! clock is never looked at. Leadership only keeps two operators from working against each other;
//! safety rests on the views alone.
//!
//! A short lease cannot be renewed through a slow API server, and nobody would lead. So a candidate whose writes are not
//! answered in time asks for a longer one, says so in the lease, and shortens it again when answers are quick.

use standby_core::Micros;

use crate::limits::{
    LEASE_CALL_MS, LEASE_DOUBLINGS_MAX, LEASE_QUICK_WRITES, LEASE_STRETCH_KEPT_MS,
};

/// The times of the election. A holder gives up before anybody else may take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// A lease that has not changed for so long is free.
    pub duration: Micros,
    /// The holder gives up when it could not renew for so long. Below `duration`.
    pub renew_deadline: Micros,
    /// The holder renews so often.
    pub renew_every: Micros,
    /// After a failure, and while somebody else holds the lease, look again after so long.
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

/// Times that cannot work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseTimesError {
    /// A loop without a pause.
    #[error("--{flag} is 0: it must be 1 or more")]
    Zero {
        /// Which flag.
        flag: &'static str,
    },
    /// A holder would have no time to give up.
    #[error(
        "--lease-renew-every-ms {renew} must be below --lease-renew-deadline-ms {deadline}, and that below \
         --lease-duration-ms {duration}"
    )]
    Order {
        /// How often it renews, in milliseconds.
        renew: u64,
        /// When it gives up, in milliseconds.
        deadline: u64,
        /// When others take over, in milliseconds.
        duration: u64,
    },
}

impl LeaseTimes {
    /// Whether the times leave a holder room to give up before another takes over, and the API server
    /// room between two requests.
    pub fn check(&self) -> Result<(), LeaseTimesError> {
        for (flag, time) in [
            ("lease-duration-ms", self.duration),
            ("lease-renew-deadline-ms", self.renew_deadline),
            ("lease-renew-every-ms", self.renew_every),
            ("lease-retry-every-ms", self.retry_every),
        ] {
            if time.as_millis() == 0 {
                return Err(LeaseTimesError::Zero { flag });
            }
        }
        if self.renew_every < self.renew_deadline && self.renew_deadline < self.duration {
            return Ok(());
        }
        Err(LeaseTimesError::Order {
            renew: self.renew_every.as_millis(),
            deadline: self.renew_deadline.as_millis(),
            duration: self.duration.as_millis(),
        })
    }
}

/// How often the times of the election are doubled for a slow API server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Stretch(u32);

impl Stretch {
    const MAX: Self = Self(LEASE_DOUBLINGS_MAX);

    fn of(self, time: Micros) -> Micros {
        Micros(time.0.saturating_mul(1 << self.0))
    }

    /// How long a call may take: it leaves a leader time for another one before its deadline.
    fn call_limit(self, times: &LeaseTimes) -> Micros {
        Micros(self.of(times.renew_deadline).0 / 3).max(Micros::from_millis(LEASE_CALL_MS))
    }

    fn doubled(self) -> Self {
        Self(self.0 + 1).min(Self::MAX)
    }

    /// Half of it, if a call that took so long would fit twice even then.
    fn eased(self, times: &LeaseTimes, took: Micros) -> Self {
        let half = Self(self.0.saturating_sub(1));
        if took.plus(took) <= half.call_limit(times) {
            half
        } else {
            self
        }
    }
}

/// What is asked of the API server about the lease. A webhook delays only writes, so each has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Who holds it?
    Read,
    /// Take, renew or release it.
    Write,
}

/// A lease as it stands in the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Who holds it; empty when it was released.
    pub holder: String,
    /// The version of the object: it changes with every renewal.
    pub version: String,
    /// For how long its holder has asked for it.
    pub duration: Micros,
    /// When we first saw this version.
    pub changed: Micros,
}

/// What one replica knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Election {
    /// The lease as last seen; none when there is no such object yet.
    pub observed: Option<Seen>,
    /// When our last successful write of the lease was *sent*: others time us from a later moment.
    renewed: Option<Micros>,
    reads: Stretch,
    /// Never grows while we lead: our deadline stays below the duration in whichever of our writes the others have seen.
    writes: Stretch,
    /// Writes in a row that half of that would have done for.
    quick_writes: u32,
    /// When a write was last given up.
    stretched: Micros,
}

impl Election {
    /// Takes in a look at the lease. The same version seen again does not restart its time.
    pub fn observe(&mut self, holder: &str, version: &str, duration: Micros, now: Micros) {
        let same = self
            .observed
            .as_ref()
            .filter(|seen| seen.version == version);
        self.observed = Some(Seen {
            holder: holder.to_owned(),
            version: version.to_owned(),
            duration,
            changed: same.map_or(now, |seen| seen.changed),
        });
    }

    /// Whether we have taken the lease; [`evaluate`] says when it is lost.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.renewed.is_some()
    }

    /// Takes in that a read, sent at `sent`, was answered.
    pub fn record_read(&mut self, times: &LeaseTimes, sent: Micros, now: Micros) {
        self.reads = self.reads.eased(times, now.since(sent));
        // Who follows writes nothing, and would never learn that writes are quick again.
        if !self.is_leader() && now.since(self.stretched).as_millis() >= LEASE_STRETCH_KEPT_MS {
            self.writes = Stretch::default();
        }
    }

    /// Takes in our own successful write, sent at `sent`.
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
        let eased = self.writes.eased(times, now.since(sent));
        self.quick_writes = if eased < self.writes {
            self.quick_writes + 1
        } else {
            0
        };
        if self.quick_writes == LEASE_QUICK_WRITES {
            (self.writes, self.quick_writes) = (eased, 0);
        }
    }

    /// Takes in that a call was not answered within its limit. A leader gets no more time: if only its own way to the
    /// API server is slow, another should lead.
    pub fn record_timeout(&mut self, call: Call, now: Micros) {
        match call {
            _ if self.is_leader() => {}
            Call::Read => self.reads = self.reads.doubled(),
            Call::Write => (self.writes, self.stretched) = (self.writes.doubled(), now),
        }
    }

    /// How long the next call of this kind may take.
    #[must_use]
    pub fn call_timeout(&self, call: Call, times: &LeaseTimes) -> Micros {
        match call {
            Call::Read => self.reads.call_limit(times),
            Call::Write => self.writes.call_limit(times),
        }
    }

    /// For how long our next write asks for the lease.
    #[must_use]
    pub fn duration(&self, times: &LeaseTimes) -> Micros {
        self.writes.of(times.duration)
    }

    /// For how long we may still lead without renewing; none when we do not lead.
    #[must_use]
    pub fn remaining(&self, times: &LeaseTimes, now: Micros) -> Option<Micros> {
        let age = now.since(self.renewed?);
        Some(self.writes.of(times.renew_deadline).since(age))
    }
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Write the lease for ourselves now, against the version last seen.
    Acquire,
    /// We lead; write the lease again now.
    Renew,
    /// We lead; look again after so long.
    Lead {
        /// Until the next renewal.
        wait: Micros,
    },
    /// Somebody else leads; look again after so long.
    Follow {
        /// Until the next look.
        wait: Micros,
    },
    /// We led and cannot be sure any more: end everything that leads.
    Lost,
}

/// Decides for `me` at `now`.
#[must_use]
pub fn evaluate(election: &Election, me: &str, times: &LeaseTimes, now: Micros) -> Verdict {
    let holds = election
        .observed
        .as_ref()
        .is_some_and(|seen| seen.holder == me);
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
    let Some(seen) = &election.observed else {
        return Verdict::Acquire;
    };
    // Our own name from an earlier life: nobody else uses it, so there is nobody to wait for.
    if seen.holder.is_empty() || holds {
        return Verdict::Acquire;
    }
    let unchanged = now.since(seen.changed);
    // Whatever somebody wrote there, it keeps nobody waiting for ever.
    let longest = Stretch::MAX.of(times.duration);
    let duration = seen.duration.clamp(times.duration, longest);
    if unchanged >= duration {
        return Verdict::Acquire;
    }
    Verdict::Follow {
        wait: times.retry_every.min(duration.since(unchanged)),
    }
}

#[cfg(test)]
mod tests;
