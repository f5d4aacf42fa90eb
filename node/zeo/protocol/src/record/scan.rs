//! Finds persistent references by running a record's pickles on a stack of summaries. A compressed
//! record is inflated in parts, and its long strings are skipped.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::damaged;
use crate::limits::{INFLATE_STEP_BYTES, INFLATED_BYTES_MAX, MEMO_PAGE_ENTRIES};
use crate::pickle::{NO_MARK, NO_MEMO, Op, Ops, UNDERFLOW};
use crate::{DecodeError, Oid, RecordError};

/// What a value would mean as a persistent ID.
#[derive(Clone, Copy)]
enum Item {
    /// A string of eight bytes.
    Id([u8; 8]),
    /// A tuple that starts with such a string; the class follows.
    IdAndClass([u8; 8]),
    /// A weak or cross-database reference.
    List,
    Other,
}

impl Item {
    fn text(bytes: &[u8]) -> Self {
        bytes.try_into().map_or(Self::Other, Self::Id)
    }
}

/// Picklers number their entries from 0 or 1. Pages keep other numbers from sizing an allocation, and
/// a large memo from being copied as it grows.
#[derive(Default)]
struct Memo {
    pages: BTreeMap<usize, Vec<Option<Item>>>,
    len: usize,
}

impl Memo {
    fn get(&self, key: usize) -> Option<Item> {
        let page = self.pages.get(&(key / MEMO_PAGE_ENTRIES))?;
        *page.get(key % MEMO_PAGE_ENTRIES)?
    }

    fn put(&mut self, key: usize, item: Item) {
        let page = self.pages.entry(key / MEMO_PAGE_ENTRIES).or_default();
        let at = key % MEMO_PAGE_ENTRIES;
        if at >= page.len() {
            page.resize((at + 1).next_power_of_two(), None);
        }
        self.len += usize::from(page[at].replace(item).is_none());
    }
}

#[derive(Default)]
pub(super) struct Scanner {
    stack: Vec<Item>,
    marks: Vec<usize>,
    /// One pickler writes both pickles, so the second can refer to the memo of the first.
    memo: Memo,
    pickles_left: u8,
    /// The memory for the inflated part of a compressed record.
    window_bytes: usize,
    bytes_max: usize,
}

impl Scanner {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            pickles_left: 2,
            bytes_max,
            ..Self::default()
        }
    }

    pub(super) fn scan(
        mut self,
        pickles: &[u8],
        mut found: impl FnMut(Oid),
    ) -> Result<(), RecordError> {
        match self.run(pickles, 0, &mut found)? {
            Some(_) => Err(DecodeError::Truncated.into()),
            None => Ok(()),
        }
    }

    pub(super) fn scan_stream(
        mut self,
        stream: impl Read,
        mut found: impl FnMut(Oid),
    ) -> Result<(), RecordError> {
        let mut stream = stream.take(INFLATED_BYTES_MAX as u64 + 1);
        let mut window = Vec::new();
        let mut offset = 0;
        let mut is_truncated = false;
        while let Some(consumed) = self.run(&window, offset, &mut found)? {
            let skipped = consumed.saturating_sub(window.len()) as u64;
            io::copy(&mut stream.by_ref().take(skipped), &mut io::sink()).map_err(damaged)?;
            window.drain(..consumed.min(window.len()));
            offset = offset.saturating_add(consumed);
            // Only a line of protocol 0 makes the window grow. Decoding it takes up to twice its size.
            let wanted = window.len().max(INFLATE_STEP_BYTES);
            self.window_bytes = 3 * (window.len() + wanted);
            self.check_memory()?;
            let read = stream.by_ref().take(wanted as u64).read_to_end(&mut window);
            is_truncated = read.map_err(damaged)? == 0;
            if is_truncated {
                break;
            }
        }
        // The stream's checksum follows the pickles.
        io::copy(&mut stream, &mut io::sink()).map_err(damaged)?;
        match stream.limit() {
            0 => Err(RecordError::TooLarge),
            _ if is_truncated => Err(DecodeError::Truncated.into()),
            _ => Ok(()),
        }
    }

    /// Runs the operations in `part`, which is at `start` in the pickles. Returns `None` at their end, and
    /// otherwise how many bytes it is done with. Those may include the rest of a long value after `part`.
    fn run(
        &mut self,
        part: &[u8],
        start: usize,
        found: &mut impl FnMut(Oid),
    ) -> Result<Option<usize>, RecordError> {
        let mut ops = Ops::new(part);
        while self.pickles_left > 0 {
            self.check_memory()?;
            let consumed = ops.offset();
            let op = match ops.read() {
                Ok(op) => op,
                Err(DecodeError::Truncated) => {
                    let long = (ops.cut_value()).filter(|value| value.len() > size_of::<Oid>());
                    self.stack.extend(long.as_ref().map(|_| Item::Other));
                    return Ok(Some(long.map_or(consumed, |value| value.end)));
                }
                Err(DecodeError::Opcode { opcode, offset }) => {
                    let offset = start + offset;
                    return Err(DecodeError::Opcode { opcode, offset }.into());
                }
                Err(error) => return Err(error.into()),
            };
            self.pickles_left -= u8::from(matches!(op, Op::Stop));
            match self.step(&op)? {
                Some(Item::Id(oid) | Item::IdAndClass(oid)) => found(Oid(u64::from_be_bytes(oid))),
                Some(Item::Other) => return Err(RecordError::Reference),
                Some(Item::List) | None => {}
            }
        }
        Ok(None)
    }

    fn check_memory(&self) -> Result<(), RecordError> {
        // A vector is in memory twice while it grows.
        let stack_bytes = 2 * (size_of_val(&self.stack[..]) + size_of_val(&self.marks[..]));
        let memo_bytes = self.memo.pages.len() * MEMO_PAGE_ENTRIES * size_of::<Option<Item>>();
        if stack_bytes + memo_bytes + self.window_bytes > self.bytes_max {
            return Err(RecordError::TooManyValues(self.bytes_max));
        }
        Ok(())
    }

    /// Runs one operation and returns the persistent ID that it loads, if any.
    fn step(&mut self, op: &Op<'_>) -> Result<Option<Item>, DecodeError> {
        match *op {
            Op::PersistentId => return self.replace(Some(1), Item::Other),
            Op::TextPersistentId(id) => {
                self.stack.push(Item::Other);
                return Ok(Some(Item::text(id)));
            }
            Op::Protocol(_) => {}
            Op::Mark => self.marks.push(self.stack.len()),
            Op::Pop if self.marks.last() == Some(&self.stack.len()) => _ = self.marks.pop(),
            Op::Stop | Op::Pop => _ = self.pop(Some(1))?,
            Op::PopMark => _ = self.pop(None)?,
            Op::Dup => self.stack.push(self.top()?),
            Op::Put(key) => {
                let key = key.map_or(self.memo.len, |key| key as usize);
                self.memo.put(key, self.top()?);
            }
            Op::Get(key) => self.stack.push(self.memo.get(key as usize).ok_or(NO_MEMO)?),
            Op::Text(_, ref text) => self.stack.push(Item::text(text)),
            Op::Tuple(count) => {
                let tuple = match self.pop(count)? {
                    Some(Item::Id(oid)) => Item::IdAndClass(oid),
                    _ => Item::Other,
                };
                self.stack.push(tuple);
            }
            Op::List(count) => _ = self.replace(count, Item::List)?,
            Op::Dict(count) => _ = self.replace(count, Item::Other)?,
            Op::Append(count) | Op::SetItems(count) => self.change(count)?,
            Op::AddItems => self.change(None)?,
            Op::Build => self.change(Some(1))?,
            Op::FrozenSet | Op::Inst(..) | Op::Obj => _ = self.replace(None, Item::Other)?,
            Op::StackGlobal | Op::Reduce | Op::NewObj => _ = self.replace(Some(2), Item::Other)?,
            Op::NewObjEx => _ = self.replace(Some(3), Item::Other)?,
            Op::None
            | Op::Bool(_)
            | Op::Int(_)
            | Op::BigInt(_)
            | Op::BigDecimal(_)
            | Op::Float(_)
            | Op::EmptySet
            | Op::Global(..)
            | Op::External => self.stack.push(Item::Other),
        }
        Ok(None)
    }

    /// The values above the last mark.
    fn frame(&self) -> &[Item] {
        &self.stack[self.marks.last().copied().unwrap_or(0)..]
    }

    fn top(&self) -> Result<Item, DecodeError> {
        self.frame().last().copied().ok_or(UNDERFLOW)
    }

    /// Pops `count` values, or all since the last mark, and returns the lowest.
    fn pop(&mut self, count: Option<usize>) -> Result<Option<Item>, DecodeError> {
        let start = match count {
            Some(count) if count > self.frame().len() => return Err(UNDERFLOW),
            Some(count) => self.stack.len() - count,
            None => self.marks.pop().ok_or(NO_MARK)?,
        };
        Ok(self.stack.drain(start..).next())
    }

    fn replace(&mut self, count: Option<usize>, item: Item) -> Result<Option<Item>, DecodeError> {
        let lowest = self.pop(count)?;
        self.stack.push(item);
        Ok(lowest)
    }

    /// Pops values into the container below them, whose summary stays the same.
    fn change(&mut self, count: Option<usize>) -> Result<(), DecodeError> {
        self.pop(count)?;
        self.top().map(drop)
    }
}
