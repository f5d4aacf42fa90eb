//! Fits texts into the length limits of the CRD schema.

/// The schema's limit for free-text fields, in characters.
const TEXT_LENGTH_MAX: usize = 1_000;

pub(crate) fn truncate_text(text: &str) -> String {
    truncate(text, TEXT_LENGTH_MAX)
}

/// Limits `text` to `max` characters, ending with an ellipsis if it was longer.
pub(crate) fn truncate(text: &str, max: usize) -> String {
    if text.chars().count() <= max {
        return text.to_owned();
    }
    text.chars().take(max - 1).chain(['…']).collect()
}
