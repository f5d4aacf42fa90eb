//! Counts the memory of one response while it is built, and stops a read that outgrows its bounds.

use standby_interface::budget::{Priority, Reservation};

use crate::error::EtcdError;
use crate::limits::{RESERVATION_STEP_BYTES, SMALL_RESPONSE_BYTES};

/// How a read within an [`Allowance`] ended.
pub(crate) enum Attempt<T> {
    /// It ran to its end, or failed for a reason of its own.
    Finished(Result<T, EtcdError>),
    /// The allowance stopped it.
    Outgrown,
}

/// The memory that one response may take, and how much of it is used.
#[derive(Debug)]
pub struct Allowance {
    bytes: u64,
    max: u64,
    /// How many more keys the read may visit.
    keys_left: usize,
    /// Covers `bytes` once they exceed `unreserved_bytes`.
    reservation: Option<Reservation>,
    unreserved_bytes: u64,
    /// Whether [`Allowance::visit`] or [`Allowance::grow`] has returned false.
    is_outgrown: bool,
}

impl Allowance {
    /// Allows `max` bytes, outside the budget.
    #[must_use]
    pub const fn up_to(max: u64) -> Self {
        Self {
            bytes: 0,
            max,
            keys_left: usize::MAX,
            reservation: None,
            unreserved_bytes: 0,
            is_outgrown: false,
        }
    }

    /// Also requires the budget to cover the response once it exceeds `unreserved_bytes`. For that,
    /// `reservation` grows with the response.
    pub(crate) fn within(mut self, reservation: Reservation, unreserved_bytes: u64) -> Self {
        self.reservation = Some(reservation);
        self.unreserved_bytes = unreserved_bytes;
        self
    }

    /// Also limits the keys that the read visits.
    pub(crate) const fn visiting(mut self, keys: usize) -> Self {
        self.keys_left = keys;
        self
    }

    /// Runs `read` within this allowance.
    pub(crate) fn attempt<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, EtcdError>,
    ) -> Attempt<T> {
        let result = read(self);
        if self.is_outgrown {
            Attempt::Outgrown
        } else {
            Attempt::Finished(result)
        }
    }

    /// Counts a visited key, and returns whether that is allowed.
    pub(crate) const fn visit(&mut self) -> bool {
        self.keys_left = self.keys_left.saturating_sub(1);
        self.is_outgrown |= self.keys_left == 0;
        self.keys_left > 0
    }

    /// Counts `bytes` more, and returns whether they fit.
    pub fn grow(&mut self, bytes: u64) -> bool {
        self.bytes += bytes;
        let priority = if self.bytes <= SMALL_RESPONSE_BYTES {
            Priority::High
        } else {
            Priority::Low
        };
        let reserved = self.bytes.next_multiple_of(RESERVATION_STEP_BYTES);
        let can_reserve = |memory: &mut Reservation| memory.try_grow_to(reserved, priority);
        let fits = self.bytes <= self.max
            && (self.bytes <= self.unreserved_bytes
                || self.reservation.as_mut().is_none_or(can_reserve));
        self.is_outgrown |= !fits;
        fits
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Forgets what a failed attempt counted beyond `bytes`.
    pub(crate) const fn rewind_to(&mut self, bytes: u64) {
        self.bytes = bytes;
        self.is_outgrown = false;
    }

    /// The memory to wait for before a read that did not fit is tried again. Returns `None` if the
    /// read exceeded the maximum, and so can never fit.
    pub(crate) fn next_attempt_bytes(&self) -> Option<u64> {
        (self.bytes <= self.max).then_some(2 * self.bytes + RESERVATION_STEP_BYTES)
    }

    /// Takes the memory that the finished response needs, if any.
    pub(crate) fn take_reservation(&mut self) -> Option<Reservation> {
        let mut reservation = self.reservation.take()?;
        if reservation.bytes() == 0 {
            return None;
        }
        reservation.resize(self.bytes);
        Some(reservation)
    }
}
