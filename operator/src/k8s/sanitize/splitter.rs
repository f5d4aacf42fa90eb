//! Finds the objects in a response as it arrives, so that only one is ever held at its full size.
//!
//! A response is one object, a list with its objects in `items`, or a stream of watch events, each
//! with one in `object`.

use super::object::sanitize;
use super::scanner::{Scanner, Token, key_before};

#[derive(Debug, Default)]
pub(super) struct Splitter {
    scanner: Scanner,
    /// The text that has not been passed on yet.
    pending: Vec<u8>,
    /// The depth at which objects begin, once the current document is known to wrap them.
    wrapped_at: Option<usize>,
    /// Whether the scanner is inside `items` or `object`.
    in_wrapper_field: bool,
}

impl Splitter {
    /// Takes the next bytes of a response, and returns the sanitized text that is now complete.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for &byte in bytes {
            let token = self.scanner.next(byte);
            if token == Token::Open {
                self.on_open(byte, &mut output);
            }
            self.pending.push(byte);
            if token == Token::Close {
                self.on_close(&mut output);
            } else if self.scanner.depth == 0 {
                output.append(&mut self.pending);
            }
        }
        output
    }

    /// Notices the start of `items` or `object`, and passes on the text before an object in them.
    fn on_open(&mut self, byte: u8, output: &mut Vec<u8>) {
        let depth = self.scanner.depth;
        if depth == 2 {
            let (field, objects_at) = if byte == b'[' {
                ("items", 3)
            } else {
                ("object", 2)
            };
            self.in_wrapper_field = key_before(&self.pending) == Some(field.as_bytes());
            if self.in_wrapper_field {
                self.wrapped_at = Some(objects_at);
            }
        }
        if self.in_wrapper_field && self.wrapped_at == Some(depth) {
            output.append(&mut self.pending);
        }
    }

    /// Sanitizes an object that has just ended, and resets the state at the end of a document.
    fn on_close(&mut self, output: &mut Vec<u8>) {
        let closed_at = self.scanner.depth + 1;
        let ends_object = match self.wrapped_at {
            Some(depth) => self.in_wrapper_field && closed_at == depth,
            None => closed_at == 1,
        };
        if ends_object {
            // The buffer is given away, so that a watch does not keep the memory of its largest object.
            output.append(&mut sanitize(std::mem::take(&mut self.pending)));
        }
        if closed_at == 1 {
            output.append(&mut self.pending);
            self.wrapped_at = None;
            self.in_wrapper_field = false;
        }
    }
}
