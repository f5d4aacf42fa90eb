//! Python's pickle format: protocols 0 to 5 are read, and protocol 3 is written.

mod load;
pub(crate) mod opcode;
mod ops;
mod stack;
mod text;

pub(crate) use load::Loader;
pub(crate) use ops::{Op, Ops, Text};

use crate::DecodeError;

pub(crate) const UNDERFLOW: DecodeError =
    DecodeError::Malformed("a pickle opcode needs more values than the stack holds");
pub(crate) const NO_MARK: DecodeError = DecodeError::Malformed("a pickle opcode needs a mark");
pub(crate) const NO_MEMO: DecodeError =
    DecodeError::Malformed("the pickle refers to a memo entry that was never set");

/// See `Decoder::peek_record`. The ID is the string after the method's name, and the record is the one that
/// does not end.
pub(crate) fn peek_record(start: &[u8]) -> Option<([u8; 8], &[u8])> {
    let mut ops = Ops::new(start);
    let mut strings = Vec::new();
    let unfinished = loop {
        let rest = &start[ops.offset()..];
        match ops.read() {
            Ok(Op::Text(_, text)) => strings.push(text),
            Ok(_) => {}
            Err(_) => break rest,
        }
    };
    // The record follows an opcode and a length of four bytes.
    let (header, record) = unfinished.split_first_chunk::<5>()?;
    let [opcode::BINBYTES | opcode::BINSTRING, ..] = header else {
        return None;
    };
    Some((strings.get(1)?[..].try_into().ok()?, record))
}
