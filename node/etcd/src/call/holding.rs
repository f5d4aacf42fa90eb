//! Charges the data that a call keeps after it has arrived.
//!
//! A decoded request shares the buffer that it arrived in, and a service may keep any part of it. So
//! the call owns the charge for its request, and every service that has the request also has the call.

use standby_interface::Limit;

use super::{Call, CallKind};
use crate::error::EtcdError;
use crate::limits::MEMORY_CALL_DATA_BYTES;
use crate::memory::{Charge, Purpose};

impl Call {
    /// Charges `bytes` until the result is dropped, whether they fit or not.
    pub(crate) fn hold(&self, bytes: u64) -> Option<Charge> {
        let purpose = match self.shared.open.kind {
            CallKind::Passing => Purpose::Received,
            CallKind::Lasting | CallKind::WatchStream => Purpose::Stream,
        };
        let is_charged = bytes > MEMORY_CALL_DATA_BYTES && self.memory().limit().is_some();
        is_charged.then(|| self.account().charge(purpose, bytes))
    }

    /// Like [`Call::hold`], but fails if the client may not keep that much.
    pub(crate) fn try_hold(&self, bytes: u64) -> Result<Option<Charge>, EtcdError> {
        match self.hold(bytes) {
            Some(charge) if !charge.fits() => Err(EtcdError::TooManyRequests(Limit::RequestMemory)),
            charge => Ok(charge),
        }
    }

    /// Charges the call's complete request of `bytes` until the call ends.
    pub(crate) fn keep_request(&self, bytes: u64) -> Result<(), EtcdError> {
        if let Some(charge) = self.try_hold(bytes)? {
            *self.shared.request.lock() = Some(charge);
        }
        Ok(())
    }

    /// Notes that the charge for a write now covers `bytes` of the request. A lasting call still has
    /// its request after its writes.
    pub(crate) fn pass_request_to_write(&self, bytes: u64) {
        if self.shared.open.kind == CallKind::Passing
            && let Some(charge) = &mut *self.shared.request.lock()
        {
            charge.resize(charge.bytes().saturating_sub(bytes));
        }
    }
}
