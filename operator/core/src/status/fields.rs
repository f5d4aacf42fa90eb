//! Fits values into the types and length limits of the CRD schema.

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

pub(super) fn saturating_i32(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

pub(crate) fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
