//! Finds persistent references by running a record's pickles on a stack of summaries.

use std::collections::HashMap;

use crate::limits::SCAN_ENTRIES_MAX;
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

/// Picklers number their entries from 0 or 1; other numbers must not size an allocation.
#[derive(Default)]
struct Memo {
    dense: Vec<Option<Item>>,
    sparse: HashMap<usize, Item>,
    len: usize,
}

impl Memo {
    fn get(&self, key: usize) -> Option<Item> {
        self.dense
            .get(key)
            .copied()
            .flatten()
            .or_else(|| self.sparse.get(&key).copied())
    }

    fn put(&mut self, key: usize, item: Item) {
        self.len += usize::from(self.get(key).is_none());
        if key > self.dense.len() + 1 {
            self.sparse.insert(key, item);
            return;
        }
        if key >= self.dense.len() {
            self.dense.resize(key + 1, None);
        }
        self.dense[key] = Some(item);
    }
}

#[derive(Default)]
struct Scanner {
    stack: Vec<Item>,
    marks: Vec<usize>,
    memo: Memo,
}

pub(super) fn references(pickles: &[u8], mut found: impl FnMut(Oid)) -> Result<(), RecordError> {
    let mut ops = Ops::new(pickles);
    // One pickler writes both pickles, so the second can refer to the memo of the first.
    let mut scanner = Scanner::default();
    let mut pickles_left = 2;
    while pickles_left > 0 {
        let op = ops.read()?;
        pickles_left -= u8::from(matches!(op, Op::Stop));
        match scanner.step(&op)? {
            Some(Item::Id(oid) | Item::IdAndClass(oid)) => found(Oid(u64::from_be_bytes(oid))),
            Some(Item::Other) => return Err(RecordError::Reference),
            Some(Item::List) | None => {}
        }
    }
    Ok(())
}

impl Scanner {
    /// Runs one operation and returns the persistent ID that it loads, if any.
    fn step(&mut self, op: &Op<'_>) -> Result<Option<Item>, DecodeError> {
        if self.stack.len().max(self.marks.len()).max(self.memo.len) > SCAN_ENTRIES_MAX {
            return Err(DecodeError::TooManyElements(SCAN_ENTRIES_MAX));
        }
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
