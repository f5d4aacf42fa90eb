//! Converts the engine from tables to segments, in the background.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use standby_core::Position;
use standby_interface::Conversion;
use standby_store::engine::{EngineError, Reclaimed};

use super::EtcdState;
use super::core::Shared;
use crate::limits::{CONVERSION_FUTILE_RETRY_MS, CONVERSION_RETRY_MS, RECLAIM_RESERVE_BYTES};

/// The latest attempt to convert.
#[derive(Clone, Copy, Default)]
enum Attempt {
    #[default]
    None,
    Running,
    /// It ended at this time. Unless the engine has segments now, it failed.
    Ended(Instant),
    /// It failed at this time because it met damaged data.
    MetDamage(Instant),
}

impl Attempt {
    /// Whether the next attempt must wait. Every attempt reads all data, so one that is likely to
    /// fail again is delayed for longer.
    fn delays_retry(self, now: Instant, lacks_space: impl FnOnce() -> bool) -> bool {
        let is_within = |at, ms| now.duration_since(at) < Duration::from_millis(ms);
        match self {
            Self::None | Self::Running => false,
            Self::Ended(at) => {
                is_within(at, CONVERSION_RETRY_MS)
                    || (is_within(at, CONVERSION_FUTILE_RETRY_MS) && lacks_space())
            }
            Self::MetDamage(at) => is_within(at, CONVERSION_FUTILE_RETRY_MS),
        }
    }
}

/// The progress of the conversion, shared with the thread that converts.
#[derive(Default)]
pub(super) struct Converter {
    attempt: Arc<Mutex<Attempt>>,
}

impl EtcdState {
    pub(super) fn convert_engine(&mut self, may_start: bool) -> Conversion {
        let attempt = *self.converter.attempt.lock();
        if matches!(attempt, Attempt::Running) {
            return Conversion::Running;
        }
        if !self.shared.engine.use_segments() {
            if self.shared.core.read().sizes.is_some() {
                self.shared.core.write().sizes = None;
            }
            return Conversion::None;
        }
        let Shared { engine, space, .. } = &*self.shared;
        let lacks_space = || engine.free_bytes() < space.retained() + RECLAIM_RESERVE_BYTES;
        let must_wait = attempt.delays_retry(Instant::now(), lacks_space);
        // A resync writes segments by itself. While this node cannot convert, it reports no
        // conversion, so that other nodes may start theirs.
        if must_wait || self.restore.is_unfinished() || self.discarded {
            return Conversion::None;
        }
        let attempt = Arc::clone(&self.converter.attempt);
        let end = move |outcome: Result<Reclaimed, EngineError>| {
            *attempt.lock() = match outcome {
                Err(error) if error.is_corruption() => Attempt::MetDamage(Instant::now()),
                _ => Attempt::Ended(Instant::now()),
            };
        };
        // An empty state converts at once, so it needs no permission.
        if self.applied == Position::START {
            end(self.shared.exclusively(Shared::convert));
            return Conversion::None;
        }
        if !may_start {
            return Conversion::Waiting;
        }
        tracing::info!("converting the state to segments");
        *self.converter.attempt.lock() = Attempt::Running;
        if self.shared.rewrite(Shared::convert, end) {
            return Conversion::Running;
        }
        *self.converter.attempt.lock() = Attempt::None;
        Conversion::Waiting
    }
}

impl Shared {
    fn convert(&self) -> Result<Reclaimed, EngineError> {
        let outcome = self.engine.convert();
        match &outcome {
            Ok(Reclaimed::Done) => tracing::info!("the state is stored in segments"),
            Ok(Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            }) => tracing::warn!(
                needed_bytes,
                free_bytes,
                "not enough free disk space to convert the state to segments; expand the volume"
            ),
            Err(error) => tracing::warn!(%error, "cannot convert the state to segments"),
        }
        self.refresh_size();
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_that_is_likely_to_fail_is_repeated_hourly() {
        let at = Instant::now();
        let waits = |attempt: Attempt, lacks_space| {
            [4, 6, 61].map(|minutes| {
                attempt.delays_retry(at + Duration::from_mins(minutes), || lacks_space)
            })
        };
        assert_eq!(waits(Attempt::Ended(at), false), [true, false, false]);
        assert_eq!(waits(Attempt::Ended(at), true), [true, true, false]);
        assert_eq!(waits(Attempt::MetDamage(at), false), [true, true, false]);
    }
}
