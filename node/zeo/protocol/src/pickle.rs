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
