//! Checks the syntax of a JSON value that arrives in pieces, and finds its end. Errors have the
//! wording of Go's `encoding/json`, which etcd passes on to its clients.

use crate::limits::GATEWAY_JSON_DEPTH_MAX;

/// What the next byte may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expect {
    #[default]
    Value,
    ValueOrClose,
    Key,
    KeyOrClose,
    Colon,
    CommaOrClose,
    Text,
    Escape,
    /// This many hexadecimal digits of a `\u` escape.
    Hex(u8),
    /// The byte of `true`, `false` or `null` at this offset.
    Word(&'static str, usize),
    Number(Number),
    /// Nothing: the value is complete.
    End,
}

/// The part of a number that was read last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Number {
    Minus,
    Zero,
    Integer,
    Point,
    Fraction,
    ExponentMark,
    ExponentSign,
    Exponent,
}

impl Number {
    /// The part after `byte`; `None` if the number ended before it.
    fn after(self, byte: u8) -> Result<Option<Self>, &'static str> {
        Ok(Some(match (self, byte) {
            (Self::Minus, b'0') => Self::Zero,
            (Self::Minus | Self::Integer, b'0'..=b'9') => Self::Integer,
            (Self::Zero | Self::Integer, b'.') => Self::Point,
            (Self::Point | Self::Fraction, b'0'..=b'9') => Self::Fraction,
            (Self::Zero | Self::Integer | Self::Fraction, b'e' | b'E') => Self::ExponentMark,
            (Self::ExponentMark, b'+' | b'-') => Self::ExponentSign,
            (Self::ExponentMark | Self::ExponentSign | Self::Exponent, b'0'..=b'9') => {
                Self::Exponent
            }
            (Self::Minus, _) => return Err("in numeric literal"),
            (Self::Point, _) => return Err("after decimal point in numeric literal"),
            (Self::ExponentMark | Self::ExponentSign, _) => {
                return Err("in exponent of numeric literal");
            }
            _ => return Ok(None),
        }))
    }
}

/// Scans one value.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    expect: Expect,
    /// The closing bracket of each open object and array.
    open: Vec<u8>,
    /// Whether the current string is the key of an object.
    in_key: bool,
}

impl Scanner {
    pub(super) const fn is_space(byte: u8) -> bool {
        matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
    }

    /// Scans the next piece. If the value ends in it, returns how many of its bytes belong to the
    /// value.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> Result<Option<usize>, String> {
        let mut at = 0;
        while self.expect != Expect::End {
            if self.expect == Expect::Text {
                let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | ..0x20);
                at += bytes[at..].iter().take_while(is_plain).count();
            }
            let Some(&byte) = bytes.get(at) else {
                return Ok(None);
            };
            if let Expect::Number(number) = self.expect {
                let next = number.after(byte).map_err(|at| invalid(byte, at))?;
                self.expect = next.map_or_else(|| self.after_value(), Expect::Number);
                at += usize::from(next.is_some());
            } else {
                self.expect = self.step(byte)?;
                at += 1;
            }
        }
        Ok(Some(at))
    }

    /// Ends the input. Only a number is complete without a further byte.
    pub(super) fn finish(&mut self) -> Result<(), &'static str> {
        match self.feed(b" ") {
            Ok(Some(_)) => Ok(()),
            _ => Err("unexpected EOF"),
        }
    }

    fn step(&mut self, byte: u8) -> Result<Expect, String> {
        let closes = self.open.last() == Some(&byte);
        let in_object = self.open.last() == Some(&b'}');
        let fail = |place: &str| Err(invalid(byte, place));
        Ok(match (self.expect, byte) {
            (Expect::Text, b'"') if self.in_key => Expect::Colon,
            (Expect::Text, b'"') => self.after_value(),
            (Expect::Text, b'\\') => Expect::Escape,
            (Expect::Text, _) => return fail("in string literal"),
            (Expect::Escape, b'u') => Expect::Hex(4),
            (Expect::Escape, _) if br#""\/bfnrt"#.contains(&byte) => Expect::Text,
            (Expect::Escape, _) => return fail("in string escape code"),
            (Expect::Hex(_), _) if !byte.is_ascii_hexdigit() => {
                return fail("in \\u hexadecimal character escape");
            }
            (Expect::Hex(1), _) => Expect::Text,
            (Expect::Hex(left), _) => Expect::Hex(left - 1),
            (Expect::Word(word, at), _) if word.as_bytes()[at] != byte => {
                let expected = &word[at..=at];
                return fail(&format!("in literal {word} (expecting '{expected}')"));
            }
            (Expect::Word(word, at), _) if at + 1 == word.len() => self.after_value(),
            (Expect::Word(word, at), _) => Expect::Word(word, at + 1),
            (expect, _) if Self::is_space(byte) => expect,
            (Expect::ValueOrClose | Expect::KeyOrClose | Expect::CommaOrClose, _) if closes => {
                self.open.pop();
                self.after_value()
            }
            (Expect::Key | Expect::KeyOrClose, b'"') => {
                self.in_key = true;
                Expect::Text
            }
            (Expect::Key | Expect::KeyOrClose, _) => {
                return fail("looking for beginning of object key string");
            }
            (Expect::CommaOrClose, b',') if in_object => Expect::Key,
            (Expect::Colon, b':') | (Expect::CommaOrClose, b',') => Expect::Value,
            (Expect::Colon, _) => return fail("after object key"),
            (Expect::CommaOrClose, _) if in_object => return fail("after object key:value pair"),
            (Expect::CommaOrClose, _) => return fail("after array element"),
            _ => return self.begin_value(byte).or_else(fail),
        })
    }

    fn begin_value(&mut self, byte: u8) -> Result<Expect, &'static str> {
        Ok(match byte {
            b'{' | b'[' if self.open.len() == GATEWAY_JSON_DEPTH_MAX => {
                return Err("exceeded max depth");
            }
            b'{' => {
                self.open.push(b'}');
                Expect::KeyOrClose
            }
            b'[' => {
                self.open.push(b']');
                Expect::ValueOrClose
            }
            b'"' => {
                self.in_key = false;
                Expect::Text
            }
            b'-' => Expect::Number(Number::Minus),
            b'0' => Expect::Number(Number::Zero),
            b'1'..=b'9' => Expect::Number(Number::Integer),
            b't' => Expect::Word("true", 1),
            b'f' => Expect::Word("false", 1),
            b'n' => Expect::Word("null", 1),
            _ => return Err("looking for beginning of value"),
        })
    }

    fn after_value(&self) -> Expect {
        if self.open.is_empty() {
            Expect::End
        } else {
            Expect::CommaOrClose
        }
    }
}

fn invalid(byte: u8, place: &str) -> String {
    let character = match byte {
        b'"' => "\"".to_owned(),
        0xa1.. => char::from(byte).to_string(),
        _ => byte.escape_ascii().to_string(),
    };
    format!("invalid character '{character}' {place}")
}

#[cfg(test)]
mod tests;
