//! Counts the comparisons and operations of a `TxnRequest` while its bytes arrive. An empty operation
//! takes two bytes on the wire and over a hundred once decoded, so the size alone bounds nothing.
//!
//! Malformed input needs no error here: the decoder rejects it at the same byte.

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
    /// Where the open messages end. They alternate between `RequestOp` and `TxnRequest`.
    ends: Vec<u64>,
    part: Part,
    varint: u64,
    shift: u32,
}

impl OperationCounter {
    /// Takes the next bytes of the message, and returns the count so far.
    pub(super) fn add(&mut self, mut data: &[u8]) -> u64 {
        while let Some(&byte) = data.first() {
            let mut taken = 1;
            if let Part::Skipped { bytes } = self.part {
                let room = self.ends.last().map_or(u64::MAX, |end| end - self.offset);
                taken = bytes.min(room).min(data.len() as u64);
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
                (self.part, self.varint, self.shift) = (Part::Key, 0, 0);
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
                (self.ends).push(self.offset.saturating_add(value).min(parent));
                self.part = Part::Key;
            }
            Part::Length { nests: false } => self.skip(value),
            Part::Integer | Part::Skipped { .. } => self.part = Part::Key,
        }
    }

    fn begin_field(&mut self, field: u64, wire_type: u64) {
        let is_txn = self.ends.len().is_multiple_of(2);
        match wire_type {
            0 => self.part = Part::Integer,
            1 => self.skip(8),
            5 => self.skip(4),
            2 => {
                // `compare`, `success` and `failure`; in an operation, `request_txn`.
                self.count += u64::from(is_txn && (1..=3).contains(&field));
                let nests = matches!((is_txn, field), (true, 2 | 3) | (false, 4));
                self.part = Part::Length { nests };
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
