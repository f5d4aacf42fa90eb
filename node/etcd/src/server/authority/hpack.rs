//! Just enough of HPACK (RFC 7541) to find a literal `:authority` in a field block.

use std::ops::Range;

/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;

/// The symbols of the canonical Huffman code (Appendix B) by code length, from 1 bit on. Longer
/// codes stand for no character of a valid authority.
const SYMBOLS: [&[u8]; 13] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];

/// A string literal.
pub(super) struct Literal {
    /// Its bytes, including the length.
    pub at: Range<usize>,
    /// `None` if it has a character beyond [`SYMBOLS`].
    pub text: Option<Vec<u8>>,
}

/// Finds the value of `:authority` in the field block from `at` on. Returns `None` if it is absent,
/// indexed, or continues in another frame.
pub(super) fn find_authority(bytes: &[u8], mut at: usize) -> Option<Literal> {
    loop {
        let (prefix_bits, is_literal) = match *bytes.get(at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(bytes, &mut at, prefix_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = match index {
            0 => literal(bytes, &mut at)?.text.as_deref() == Some(b":authority"),
            index => index == AUTHORITY_INDEX,
        };
        let value = literal(bytes, &mut at)?;
        if is_authority {
            return Some(value);
        }
    }
}

/// Reads an integer of up to 28 bits (§5.1).
fn integer(bytes: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || {
        *at += 1;
        bytes.get(*at - 1).copied().map(usize::from)
    };
    let mask = (1 << prefix_bits) - 1;
    let mut value = next()? & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads a string literal (§5.2).
fn literal(bytes: &[u8], at: &mut usize) -> Option<Literal> {
    let start = *at;
    let is_huffman = *bytes.get(start)? >= 0x80;
    let length = integer(bytes, at, 7)?;
    let data = bytes.get(*at..*at + length)?;
    *at += length;
    Some(Literal {
        at: start..*at,
        text: if is_huffman {
            huffman(data)
        } else {
            Some(data.to_vec())
        },
    })
}

fn huffman(data: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    // The bits read of the current code, and their value less that of the first code of this length.
    let mut bits = 0;
    let mut offset = 0;
    for bit in data
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1))
    {
        let symbols = SYMBOLS.get(bits)?;
        offset = 2 * offset + usize::from(bit);
        if let Some(symbol) = symbols.get(offset) {
            text.push(*symbol);
            (bits, offset) = (0, 0);
        } else {
            (bits, offset) = (bits + 1, offset - symbols.len());
        }
    }
    Some(text)
}
