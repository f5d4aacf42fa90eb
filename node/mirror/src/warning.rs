//! Formats the warnings that follow the message of a successful copy or cutover.

use std::fmt::Display;

/// The text that adds `warning` to the end of a message. It is empty without a warning.
pub(crate) fn warning_suffix(warning: Option<impl Display>) -> String {
    warning.map_or_else(String::new, |warning| format!("; warning: {warning}"))
}
