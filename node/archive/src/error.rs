//! The error of every archive operation.

use std::fmt::Display;

use standby_control::archive as reason;

use crate::limits::MESSAGE_CHARS_MAX;

/// A result with an archive [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failure, as the operator shows it in a condition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// One of the reasons in [`standby_control::archive`].
    pub reason: &'static str,
    /// The cause, on one line.
    pub message: String,
}

impl Error {
    /// An error whose message is made fit for logs and reports, since it may quote the store.
    pub fn new(reason: &'static str, message: impl Display) -> Self {
        let message = message.to_string();
        let visible = message
            .chars()
            .map(|c| if c.is_control() { ' ' } else { c });
        Self {
            reason,
            message: visible.take(MESSAGE_CHARS_MAX).collect(),
        }
    }

    /// An error with the chain of causes of `error`, each of which appears once.
    pub fn caused_by(
        reason: &'static str,
        doing: impl Display,
        error: &(dyn std::error::Error + 'static),
    ) -> Self {
        let mut message = doing.to_string();
        for cause in std::iter::successors(Some(error), |error| error.source()) {
            let cause = cause.to_string();
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }
        Self::new(reason, message)
    }

    /// The object `name` cannot be used.
    pub fn damaged(name: &str, what: impl Display) -> Self {
        let message = format!("the object {name} is damaged: {what}");
        Self::new(reason::ARCHIVE_DAMAGED, message)
    }

    /// The object `name` is not encrypted, although that is required.
    pub fn unencrypted(name: &str) -> Self {
        let message = format!(
            "the object {name} is not encrypted, so no key proves its origin; to trust it anyway, set \
             requireEncryption: false in the manifest's store, or pass --require-encryption=false"
        );
        Self::new(reason::WRONG_KEY, message)
    }

    pub(crate) fn missing(name: &str) -> Self {
        Self::new(
            reason::ARCHIVE_DAMAGED,
            format!("the object {name} is missing"),
        )
    }

    /// Whether one object is at fault, so that others may still be readable.
    pub fn is_unreadable(&self) -> bool {
        [reason::ARCHIVE_DAMAGED, reason::WRONG_KEY].contains(&self.reason)
    }

    pub(crate) fn newer(name: &str, what: impl Display) -> Self {
        let message = format!("the object {name} has {what}, which needs a newer version");
        Self::new(reason::NEWER_FORMAT, message)
    }

    /// A flag or a file is missing or invalid.
    pub fn configuration(message: impl Display) -> Self {
        Self::new(reason::INVALID_CONFIGURATION, message)
    }
}
