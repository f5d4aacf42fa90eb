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
    /// It failed, unless the engine has segments now.
    Ended(Instant),
    /// It failed at damaged data.
    MetDamage(Instant),
}

impl Attempt {
    /// Whether the next one must wait. Each reads all data, so one that is likely to fail is rare.
    fn is_recent(self, now: Instant, lacks_space: impl FnOnce() -> bool) -> bool {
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

/// Shared with the thread that converts.
#[derive(Clone, Default)]
pub(super) struct Converter(Arc<Mutex<Attempt>>);

impl EtcdState {
    pub(super) fn convert_engine(&mut self, may_start: bool) -> Conversion {
        let attempt = *self.converter.0.lock();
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
        let has_failed = attempt.is_recent(Instant::now(), lacks_space);
        // A resync writes segments itself. Meanwhile, other nodes can have their turn.
        if has_failed || self.restore.is_unfinished() || self.discarded {
            return Conversion::None;
        }
        let Converter(attempt) = self.converter.clone();
        let end = move |outcome: Result<Reclaimed, EngineError>| {
            *attempt.lock() = match outcome {
                Err(error) if error.is_corruption() => Attempt::MetDamage(Instant::now()),
                _ => Attempt::Ended(Instant::now()),
            };
        };
        if self.applied == Position::START {
            end(self.shared.exclusively(Shared::convert));
            return Conversion::None;
        }
        if !may_start {
            return Conversion::Waiting;
        }
        tracing::info!("converting the state to segments");
        *self.converter.0.lock() = Attempt::Running;
        if self.shared.rewrite(Shared::convert, end) {
            return Conversion::Running;
        }
        *self.converter.0.lock() = Attempt::None;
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
            [4, 6, 61]
                .map(|minutes| attempt.is_recent(at + Duration::from_mins(minutes), || lacks_space))
        };
        assert_eq!(waits(Attempt::Ended(at), false), [true, false, false]);
        assert_eq!(waits(Attempt::Ended(at), true), [true, true, false]);
        assert_eq!(waits(Attempt::MetDamage(at), false), [true, true, false]);
    }
}
