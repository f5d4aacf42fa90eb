//! Turns the bytes that clients chose into text that is safe in a terminal or a log, and back.

use std::fmt::Write as _;

use crate::limits::NAME_BYTES_MAX;

/// Keeps printable UTF-8, doubles backslashes, and writes any other byte as `\xNN`. A truncated
/// name ends in `…`.
pub fn escape(name: &[u8]) -> String {
    let mut text = String::new();
    let hex = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            write!(text, "\\x{byte:02x}").expect("writing to a String cannot fail");
        }
    };
    for chunk in name[..name.len().min(NAME_BYTES_MAX)].utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '"' | '\'' => text.push(character),
                // This also catches invisible characters and changes of the text's direction.
                _ if character.escape_debug().len() == 1 => text.push(character),
                _ => hex(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        hex(&mut text, chunk.invalid());
    }
    if name.len() > NAME_BYTES_MAX {
        text.push('…');
    }
    text
}

/// Truncates `name` to what [`escape`] needs, including one more byte that shows it was longer.
pub fn shorten(name: &[u8]) -> &[u8] {
    &name[..name.len().min(NAME_BYTES_MAX + 1)]
}

/// Reverses [`escape`].
pub fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut name = Vec::new();
    let mut rest = text.as_bytes();
    let invalid = || r"a backslash must start \\ or \xNN".to_owned();
    while let Some((&first, after)) = rest.split_first() {
        let byte;
        (byte, rest) = match (first, after) {
            (b'\\', [b'\\', after @ ..]) => (first, after),
            (b'\\', [b'x', after @ ..]) => split_hex(after).ok_or_else(invalid)?,
            (b'\\', _) => return Err(invalid()),
            _ => (first, after),
        };
        name.push(byte);
    }
    Ok(name)
}

/// The byte that two leading hexadecimal digits stand for, and what follows them.
pub(crate) fn split_hex(text: &[u8]) -> Option<(u8, &[u8])> {
    let ([high, low], rest) = text.split_first_chunk()?;
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    Some((u8::try_from(digit(high)? * 16 + digit(low)?).ok()?, rest))
}

#[cfg(test)]
mod tests;
