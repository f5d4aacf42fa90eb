//! Counts the comparisons and operations of a `TxnRequest` while its bytes arrive. An empty operation
//! takes two bytes on the wire and over a hundred once decoded, so the size alone bounds nothing.
//!
//! Malformed input needs no error here: the decoder rejects it at the same byte.

/// Protobuf's wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

/// The field numbers of `TxnRequest`.
const COMPARE_FIELD: u64 = 1;
const SUCCESS_FIELD: u64 = 2;
const FAILURE_FIELD: u64 = 3;
/// The field number of `RequestOp.request_txn`.
const NESTED_TXN_FIELD: u64 = 4;

/// What the next byte belongs to.
#[derive(Clone, Copy, Default)]
enum Part {
    #[default]
    Key,
    Integer,
    /// The length of a field, and whether its content can hold operations.
    Length {
        nests: bool,
    },
    Skipped {
        bytes: u64,
    },
}

#[derive(Default)]
pub(super) struct OperationCounter {
    count: u64,
    offset: u64,
    /// The offsets at which the open nested messages end, outermost first. They alternate between
    /// `RequestOp` and `TxnRequest`.
    ends: Vec<u64>,
    part: Part,
    /// The bits of an unfinished varint, and the position of its next seven.
    varint: u64,
    shift: u32,
}

impl OperationCounter {
    /// Takes the next bytes of the message, and returns the count so far.
    pub(super) fn add(&mut self, mut data: &[u8]) -> u64 {
        while let Some(&byte) = data.first() {
            let mut taken = 1;
            if let Part::Skipped { bytes } = self.part {
                let left_in_message = self.ends.last().map_or(u64::MAX, |end| end - self.offset);
                taken = bytes.min(left_in_message).min(data.len() as u64);
                self.offset += taken;
                self.skip(bytes - taken);
            } else {
                self.offset += 1;
                self.varint |= u64::from(byte & 0x7f).unbounded_shl(self.shift);
                self.shift = self.shift.saturating_add(7);
                if byte < 0x80 {
                    self.end_varint();
                }
            }
            data = &data[usize::try_from(taken).unwrap_or(data.len())..];
            while self.ends.pop_if(|end| *end <= self.offset).is_some() {
                self.part = Part::Key;
                self.varint = 0;
                self.shift = 0;
            }
        }
        self.count
    }

    const fn skip(&mut self, bytes: u64) {
        self.part = match bytes {
            0 => Part::Key,
            _ => Part::Skipped { bytes },
        };
    }

    fn end_varint(&mut self) {
        let value = std::mem::take(&mut self.varint);
        self.shift = 0;
        match self.part {
            Part::Key => self.begin_field(value >> 3, value & 7),
            Part::Length { nests: true } => {
                let parent = self.ends.last().copied().unwrap_or(u64::MAX);
                let end = self.offset.saturating_add(value).min(parent);
                self.ends.push(end);
                self.part = Part::Key;
            }
            Part::Length { nests: false } => self.skip(value),
            Part::Integer | Part::Skipped { .. } => self.part = Part::Key,
        }
    }

    fn begin_field(&mut self, field: u64, wire_type: u64) {
        let is_txn = self.ends.len().is_multiple_of(2);
        match wire_type {
            VARINT => self.part = Part::Integer,
            FIXED_64 => self.skip(8),
            FIXED_32 => self.skip(4),
            LENGTH_DELIMITED => {
                if is_txn && matches!(field, COMPARE_FIELD | SUCCESS_FIELD | FAILURE_FIELD) {
                    self.count += 1;
                }
                let nests = if is_txn {
                    matches!(field, SUCCESS_FIELD | FAILURE_FIELD)
                } else {
                    field == NESTED_TXN_FIELD
                };
                self.part = Part::Length { nests };
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
