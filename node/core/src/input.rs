//! Reads what users type: text files, durations and times. The node, the operator and the plugin all
//! use these functions, so they accept the same forms. An error continues the name of a flag or field.

use std::borrow::Cow;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo, Timestamp};

/// The text of a file, without its byte order mark.
pub fn text(file: &[u8]) -> Result<Cow<'_, str>, &'static str> {
    match encoding_rs::UTF_8.decode(file) {
        (text, _, false) => Ok(text),
        _ => Err("must be text in UTF-8, or in UTF-16 with a byte order mark"),
    }
}

/// The [`text`] of a file as UTF-8, or the file itself if it is binary, as a key may be.
pub fn text_or_binary(file: &[u8]) -> Vec<u8> {
    text(file).map_or_else(|_| file.to_vec(), |text| text.into_owned().into_bytes())
}

/// The password in a file. Whitespace at its end is dropped if it includes a line end, as in a file
/// from an editor. A Secret that was given as a literal is exact.
pub fn password(file: &[u8]) -> Result<String, &'static str> {
    let text = text(file)?;
    let trimmed = text.trim_ascii_end();
    let has_line_end = text[trimmed.len()..].contains(['\r', '\n']);
    Ok(if has_line_end { trimmed } else { &text }.to_owned())
}

/// Parses a duration such as `30s`, `1h30m` or `30d`. A day has 24 hours.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let span = text.trim().parse::<Span>();
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    (signed.and_then(Duration::try_from))
        .map_err(|_| "must be a duration with a unit, such as 30s, 5m, 1h30m or 30d")
}

/// Parses a time with a zone, or a [`duration`] before `now`.
pub fn time(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    let text = text.trim();
    let absolute = match text.rsplit_once(' ') {
        Some((local, "UTC" | "GMT" | "Z")) => format!("{local}Z").parse(),
        Some((local, offset)) if offset.starts_with(['+', '-']) => {
            format!("{local}{offset}").parse()
        }
        _ => text.parse(),
    };
    let relative = || {
        // A time of day, such as 16:59:50, is also a valid duration.
        let ago = Some(text).filter(|text| !text.contains([':', '+']))?;
        let ago = duration(ago.strip_suffix(" ago").unwrap_or(ago)).ok()?;
        now.checked_sub(ago).ok()
    };
    absolute.ok().or_else(relative).ok_or(
        "must be a time with a zone, such as 2026-12-01T09:30:00Z or \"2026-12-01 10:30:00 +0100\", \
         or a duration before now, such as 10m",
    )
}

#[cfg(test)]
mod tests;
