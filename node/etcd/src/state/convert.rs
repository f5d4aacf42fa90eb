//! Converts the engine from tables to segments, in the background.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use standby_core::Position;
use standby_interface::Conversion;
use standby_store::engine::{EngineError, Reclaimed};

use super::EtcdState;
use super::core::Shared;
use crate::limits::CONVERSION_RETRY_MS;

/// The latest attempt to convert.
#[derive(Clone, Copy, Default)]
enum Attempt {
    #[default]
    None,
    Running,
    /// It failed, unless the engine has segments now.
    Ended(Instant),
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
        let retry = Duration::from_millis(CONVERSION_RETRY_MS);
        let has_failed = matches!(attempt, Attempt::Ended(at) if at.elapsed() < retry);
        // A resync writes segments itself. Meanwhile, other nodes can have their turn.
        if has_failed || self.restore.is_unfinished() || self.discarded {
            return Conversion::None;
        }
        let Converter(attempt) = self.converter.clone();
        let end = move |_| *attempt.lock() = Attempt::Ended(Instant::now());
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
