//! Follows the structure of JSON text byte by byte, without recursion and without parsing values.

/// What a byte means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// `{` or `[`.
    Open,
    /// `}` or `]`.
    Close,
    Comma,
    StringStart,
    StringEnd,
    Other,
}

#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// The number of objects and lists that are open.
    pub depth: usize,
    in_string: bool,
    after_backslash: bool,
}

impl Scanner {
    pub(super) fn next(&mut self, byte: u8) -> Token {
        if self.in_string {
            let is_escaped = self.after_backslash;
            self.after_backslash = !is_escaped && byte == b'\\';
            self.in_string = is_escaped || byte != b'"';
            return if self.in_string {
                Token::Other
            } else {
                Token::StringEnd
            };
        }
        match byte {
            b'"' => {
                self.in_string = true;
                Token::StringStart
            }
            b'{' | b'[' => {
                self.depth += 1;
                Token::Open
            }
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                Token::Close
            }
            b',' => Token::Comma,
            _ => Token::Other,
        }
    }
}

/// The key that `text` ends with, if a value comes next.
pub(super) fn key_before(text: &[u8]) -> Option<&[u8]> {
    let text = text.trim_ascii_end().strip_suffix(b":")?.trim_ascii_end();
    text.strip_suffix(b"\"")?
        .rsplit(|&byte| byte == b'"')
        .next()
}
