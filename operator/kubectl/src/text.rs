//! Makes text from the cluster safe to print.

/// Replaces control characters, so that text from the cluster can neither break a row nor inject
/// terminal escape sequences.
pub(crate) fn one_line(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}
