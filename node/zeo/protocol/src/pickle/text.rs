//! The textual arguments of pickle protocol 0.

use std::str::FromStr;

use crate::DecodeError;
use crate::input::Input;

const BAD_ESCAPE: DecodeError = DecodeError::Malformed("a pickled string has an invalid escape");

pub(super) fn number<T: FromStr>(line: &[u8]) -> Result<T, DecodeError> {
    let number = str::from_utf8(line)
        .ok()
        .and_then(|text| text.trim().parse().ok());
    number.ok_or(DecodeError::Malformed(
        "a pickled number is invalid or out of range",
    ))
}

/// Decodes the `repr` of a Python 2 `str`.
pub(super) fn quoted(line: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let ([b'\'', body @ .., b'\''] | [b'"', body @ .., b'"']) = line.trim_ascii_end() else {
        return Err(DecodeError::Malformed("a pickled string is not quoted"));
    };
    let mut input = Input::new(body);
    let mut out = Vec::with_capacity(body.len());
    while let Ok(byte) = input.byte() {
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        let byte = match input.byte().map_err(|_| BAD_ESCAPE)? {
            b'a' => 0x07,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            b'x' => hex(&mut input, 2)?.to_le_bytes()[0],
            first @ b'0'..=b'7' => octal(first, &mut input),
            literal @ (b'\\' | b'\'' | b'"') => literal,
            other => {
                out.push(b'\\');
                other
            }
        };
        out.push(byte);
    }
    Ok(out)
}

/// Converts Python's `raw-unicode-escape` to UTF-8.
pub(super) fn unicode(line: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut input = Input::new(line);
    let mut out = Vec::with_capacity(line.len());
    while let Ok(byte) = input.byte() {
        let point = match (byte == b'\\').then(|| input.byte().ok()).flatten() {
            Some(b'u') => hex(&mut input, 4)?,
            Some(b'U') => hex(&mut input, 8)?,
            Some(other) => {
                out.push(b'\\');
                other.into()
            }
            None => byte.into(),
        };
        match (char::from_u32(point), point.to_be_bytes()) {
            (Some(point), _) => out.extend(point.encode_utf8(&mut [0; 4]).bytes()),
            // A lone surrogate, as Python's `surrogatepass` writes it.
            (None, [0, 0, high, low]) => {
                out.extend([
                    0xed,
                    0x80 | (high & 0x0f) << 2 | low >> 6,
                    0x80 | low & 0x3f,
                ]);
            }
            (None, _) => return Err(BAD_ESCAPE),
        }
    }
    Ok(out)
}

fn hex(input: &mut Input<'_>, digits: usize) -> Result<u32, DecodeError> {
    let digits = input.take(digits).map_err(|_| BAD_ESCAPE)?;
    let value = digits
        .iter()
        .try_fold(0, |sum, &b| Some(sum << 4 | char::from(b).to_digit(16)?));
    value.ok_or(BAD_ESCAPE)
}

fn octal(first: u8, input: &mut Input<'_>) -> u8 {
    let mut value = first - b'0';
    for _ in 0..2 {
        let mut ahead = input.clone();
        let Ok(digit @ b'0'..=b'7') = ahead.byte() else {
            break;
        };
        value = value << 3 | (digit - b'0');
        *input = ahead;
    }
    value
}
