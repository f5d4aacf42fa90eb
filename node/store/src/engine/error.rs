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

/// What a caller can do about an [`EngineError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineErrorKind {
    /// Stored data is corrupt. Retrying will not help; the engine must be rebuilt.
    Corruption,
    /// An earlier write failed, perhaps in the background, for a reason other than known damage.
    /// The engine takes no write until it is opened again.
    Poisoned,
    /// The operating system failed, which may be transient or fixable from outside.
    Io(io::ErrorKind),
    /// Anything else, such as files that a newer version wrote.
    Other,
}

/// An engine failure. The caller must restart the process or rebuild the engine.
#[derive(Debug, thiserror::Error)]
#[error("engine: {}{cause}", if self.is_corruption() { "damaged data: " } else { "" })]
pub struct EngineError {
    kind: EngineErrorKind,
    #[source]
    cause: Box<dyn std::error::Error + Send + Sync>,
}

impl EngineError {
    /// Creates an error. The kind is decided here, where the cause's type is still known.
    pub fn new(
        kind: EngineErrorKind,
        cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        let cause = cause.into();
        Self { kind, cause }
    }

    /// The error's kind.
    #[must_use]
    pub const fn kind(&self) -> EngineErrorKind {
        self.kind
    }

    /// Whether the kind is [`EngineErrorKind::Corruption`].
    #[must_use]
    pub const fn is_corruption(&self) -> bool {
        matches!(self.kind, EngineErrorKind::Corruption)
    }

    /// The message of the cause alone.
    pub(super) fn cause_message(&self) -> String {
        self.cause.to_string()
    }
}

pub(super) fn engine_error(error: fjall::Error) -> EngineError {
    use fjall::Error;
    let kind = match &error {
        _ if is_fjall_corruption(&error) => EngineErrorKind::Corruption,
        Error::Poisoned => EngineErrorKind::Poisoned,
        Error::Io(cause) | Error::Storage(LsmError::Io(cause)) => EngineErrorKind::Io(cause.kind()),
        _ => EngineErrorKind::Other,
    };
    EngineError::new(kind, error)
}

pub(super) fn io_error(error: io::Error) -> EngineError {
    EngineError::new(EngineErrorKind::Io(error.kind()), error)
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
pub(super) fn corruption(message: String) -> EngineError {
    EngineError::new(EngineErrorKind::Corruption, message)
}

/// Why a flush or merge failed. fjall only logs that error, so this holds its `Debug` text.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a flush or merge failed: {0}")]
pub(super) struct WorkerFailure(pub String);

impl From<WorkerFailure> for EngineError {
    fn from(failure: WorkerFailure) -> Self {
        let kind = if failure.is_corruption() {
            EngineErrorKind::Corruption
        } else {
            EngineErrorKind::Poisoned
        };
        Self::new(kind, failure)
    }
}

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
