//! How a run fails. A violation unwinds from the check that found it to [`catch`].

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::invariants::Invariant;

/// A failed run.
#[derive(Clone, PartialEq, Eq)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The violated invariant, or `None` if the code under test or the simulator panicked.
    pub invariant: Option<Invariant>,
    /// What went wrong.
    pub message: String,
    /// The tail of the event log and the final state of the world.
    pub context: String,
}

impl Failure {
    /// Aborts the run without invoking the panic hook.
    pub(crate) fn raise(self) -> ! {
        resume_unwind(Box::new(self))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: ", self.seed)?;
        match self.invariant {
            Some(invariant) => write!(f, "{invariant:?} violated")?,
            None => write!(f, "panic")?,
        }
        write!(f, ": {}\n{}", self.message, self.context)
    }
}

/// The same as `Display`, so that a test that returns a failure prints a readable log.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

/// Calls `simulate`, and converts a violation or a panic into a [`Failure`].
pub(crate) fn catch<T>(seed: u64, simulate: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(simulate)).map_err(|payload| {
        let payload = match payload.downcast::<Failure>() {
            Ok(failure) => return *failure,
            Err(payload) => payload,
        };
        let message = payload.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| payload.downcast_ref::<&str>().copied());
        Failure {
            seed,
            invariant: None,
            message: message.unwrap_or("no message").to_owned(),
            context: String::new(),
        }
    })
}
