//! The engine's error, and how it tells damaged data from other failures.

use std::io;

use fjall::LsmError;

/// The I/O errors that corrupt data causes.
pub(super) const CORRUPT_KINDS: [io::ErrorKind; 4] = [
    io::ErrorKind::InvalidData,
    io::ErrorKind::UnexpectedEof,
    io::ErrorKind::NotFound,
    // An invalid file offset causes this one.
    io::ErrorKind::InvalidInput,
];

/// An engine failure. The caller must restart the process or rebuild the engine.
#[derive(Debug, thiserror::Error)]
#[error("engine: {}{}", if self.is_corruption() { "damaged data: " } else { "" }, .0)]
pub struct EngineError(#[source] pub Box<dyn std::error::Error + Send + Sync>);

impl EngineError {
    /// Whether stored data is corrupt. Retrying will not help; the engine must be rebuilt.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        let Self(cause) = self;
        cause.is::<Damaged>()
            || cause.downcast_ref().is_some_and(is_fjall_corruption)
            || cause
                .downcast_ref()
                .is_some_and(WorkerFailure::is_corruption)
    }

    /// Whether an earlier write failed, perhaps in the background, for a reason other than known damage.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        let Self(cause) = self;
        matches!(cause.downcast_ref(), Some(fjall::Error::Poisoned))
            || (cause.is::<WorkerFailure>() && !self.is_corruption())
    }
}

pub(super) fn engine_error(error: fjall::Error) -> EngineError {
    EngineError(Box::new(error))
}

pub(super) fn io_error(error: io::Error) -> EngineError {
    EngineError(Box::new(error))
}

/// Whether fjall failed on corrupt data. Excludes files written by a newer version and errors from
/// the operating system, which may be transient or fixable from outside.
fn is_fjall_corruption(error: &fjall::Error) -> bool {
    use fjall::Error;
    match error {
        Error::Io(error) | Error::Storage(LsmError::Io(error)) => {
            CORRUPT_KINDS.contains(&error.kind())
        }
        Error::Storage(error) => !matches!(error, LsmError::InvalidVersion(_)),
        Error::JournalRecovery(_)
        | Error::Decompress(_)
        | Error::InvalidTrailer
        | Error::InvalidTag(_)
        | Error::Unrecoverable => true,
        _ => false,
    }
}

/// Damage that the engine's own checks found, as opposed to fjall's.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Damaged(pub String);

impl From<Damaged> for EngineError {
    fn from(damaged: Damaged) -> Self {
        Self(Box::new(damaged))
    }
}

/// Why a flush or merge failed. fjall only logs that error, so this holds its `Debug` text.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a flush or merge failed: {0}")]
pub(super) struct WorkerFailure(pub String);

impl WorkerFailure {
    /// Classifies the text as [`is_fjall_corruption`] would classify the original error.
    fn is_corruption(&self) -> bool {
        let Self(text) = self;
        if text.contains("Io(") {
            let mut kinds = CORRUPT_KINDS.iter();
            return kinds.any(|kind| text.contains(&format!("{kind:?}")));
        }
        text.starts_with("Storage(") && !text.contains("InvalidVersion")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logged_error_is_classified_like_the_original() {
        use fjall::Error;
        let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::PermissionDenied];
        let kinds = kinds.into_iter().chain(CORRUPT_KINDS);
        let failed = kinds.map(|kind| Error::Storage(LsmError::Io(kind.into())));
        let others = [LsmError::InvalidTrailer, LsmError::InvalidVersion(9)].map(Error::Storage);
        for error in failed.chain(others).chain([Error::Poisoned]) {
            let logged = WorkerFailure(format!("{error:?}"));
            let expected = is_fjall_corruption(&error);
            assert_eq!(logged.is_corruption(), expected, "{logged}");
        }
    }
}
