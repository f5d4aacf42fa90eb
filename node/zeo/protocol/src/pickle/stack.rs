//! The loader's stack and memo.
//!
//! A [`Value`] is a tree, so a memo reference becomes a copy. Python memoizes a container before it
//! fills it. An entry therefore points into the stack until its value is popped, and is copied then.

use std::collections::HashMap;

use super::{NO_MARK, NO_MEMO, Op, Ops, UNDERFLOW};
use crate::limits::{IDLE_STACK_MAX, MEMO_COPY_BYTES_MAX};
use crate::{DecodeError, Value};

struct Slot {
    value: Value,
    depth: usize,
    /// The memo entry that points here.
    memo: Option<u32>,
    /// A copy exists, which a change would miss. Python only does that for recursive values.
    shared: bool,
}

enum Entry {
    Unset,
    OnStack(usize),
    Saved(Value, usize),
}

#[derive(Default)]
pub(super) struct Stack {
    slots: Vec<Slot>,
    marks: Vec<usize>,
    /// Only the entries that the pickle reads. ZEO's own messages use none.
    memo: Option<HashMap<u32, Entry>>,
    puts: u32,
    copy_bytes_left: usize,
    elements: usize,
    elements_max: usize,
    depth_max: usize,
}

impl Stack {
    pub fn new(elements_max: usize, depth_max: usize) -> Self {
        Self {
            elements_max,
            depth_max,
            ..Self::default()
        }
    }

    pub fn begin(&mut self, pickle_bytes: usize) {
        self.puts = 0;
        self.elements = 0;
        self.copy_bytes_left = pickle_bytes.saturating_add(MEMO_COPY_BYTES_MAX);
    }

    /// Drops all values, which would keep the message's buffer alive.
    pub fn clear(&mut self) {
        self.slots.clear();
        self.slots.shrink_to(IDLE_STACK_MAX);
        self.marks.clear();
        self.marks.shrink_to(IDLE_STACK_MAX);
        self.memo = None;
    }

    fn count(&mut self, depth: usize) -> Result<(), DecodeError> {
        self.elements += 1;
        if self.elements > self.elements_max {
            Err(DecodeError::TooManyElements(self.elements_max))
        } else if depth > self.depth_max {
            Err(DecodeError::TooDeep(self.depth_max))
        } else {
            Ok(())
        }
    }

    /// Pushes a value with `depth` levels of containers.
    #[inline]
    pub fn push(&mut self, value: Value, depth: usize) -> Result<(), DecodeError> {
        self.count(depth)?;
        self.slots.push(Slot {
            value,
            depth,
            memo: None,
            shared: false,
        });
        Ok(())
    }

    pub fn mark(&mut self) -> Result<(), DecodeError> {
        self.count(0)?;
        self.marks.push(self.slots.len());
        Ok(())
    }

    /// The index of the lowest of the top `count` values, which must be above the last mark.
    fn below_top(&self, count: usize) -> Result<usize, DecodeError> {
        let floor = self.marks.last().copied().unwrap_or(0);
        self.slots
            .len()
            .checked_sub(count)
            .filter(|&start| start >= floor)
            .ok_or(UNDERFLOW)
    }

    /// Pops `count` values, or all since the last mark. Also returns the depth of their container.
    pub fn pop_many(&mut self, count: Option<usize>) -> Result<(Vec<Value>, usize), DecodeError> {
        let start = match count {
            Some(count) => self.below_top(count)?,
            None => self.marks.pop().ok_or(NO_MARK)?,
        };
        let mut depth = 0;
        for index in start..self.slots.len() {
            depth = depth.max(self.slots[index].depth);
            self.save(index)?;
        }
        Ok((
            self.slots.drain(start..).map(|slot| slot.value).collect(),
            depth + 1,
        ))
    }

    pub fn pop<const N: usize>(&mut self) -> Result<([Value; N], usize), DecodeError> {
        let (values, depth) = self.pop_many(Some(N))?;
        Ok((values.try_into().map_err(|_| UNDERFLOW)?, depth))
    }

    /// Drops the top value or mark.
    pub fn discard(&mut self) -> Result<(), DecodeError> {
        let at_mark = self.marks.last() == Some(&self.slots.len());
        self.pop_many(if at_mark { None } else { Some(1) })
            .map(drop)
    }

    pub fn result(&mut self) -> Result<Value, DecodeError> {
        self.below_top(1)?;
        self.slots.pop().map(|slot| slot.value).ok_or(UNDERFLOW)
    }

    /// The top value, for a change that makes it at least `depth` deep.
    pub fn top_mut(&mut self, depth: usize) -> Result<&mut Value, DecodeError> {
        self.count(depth)?;
        let top = self.below_top(1)?;
        let slot = &mut self.slots[top];
        if slot.shared {
            return Err(DecodeError::Recursive);
        }
        slot.depth = slot.depth.max(depth);
        Ok(&mut slot.value)
    }

    fn copy(&mut self, index: usize) -> Result<(Value, usize), DecodeError> {
        let slot = &mut self.slots[index];
        slot.shared = true;
        Ok((
            charged_copy(&slot.value, &mut self.copy_bytes_left)?,
            slot.depth,
        ))
    }

    /// Gives the memo its own copy of a value on the stack.
    #[inline]
    fn save(&mut self, index: usize) -> Result<(), DecodeError> {
        let Some(key) = self.slots[index].memo.take() else {
            return Ok(());
        };
        let (value, depth) = self.copy(index)?;
        if let Some(entry) = self.memo.as_mut().and_then(|memo| memo.get_mut(&key))
            && matches!(entry, Entry::OnStack(at) if *at == index)
        {
            *entry = Entry::Saved(value, depth);
        }
        Ok(())
    }

    /// Memoizes the top value. `rest` is the remainder of the pickle.
    pub fn put(&mut self, key: Option<u32>, rest: &Ops<'_>) -> Result<(), DecodeError> {
        let top = self.below_top(1)?;
        let key = key.unwrap_or(self.puts);
        self.puts = self.puts.saturating_add(1);
        if self.memo.is_none() {
            self.memo = Some(entries_read(rest.clone(), self.elements_max)?);
        }
        if self
            .memo
            .as_ref()
            .is_some_and(|memo| memo.contains_key(&key))
        {
            self.save(top)?;
            self.slots[top].memo = Some(key);
            self.memo
                .get_or_insert_default()
                .insert(key, Entry::OnStack(top));
        }
        Ok(())
    }

    pub fn get(&mut self, key: u32) -> Result<(), DecodeError> {
        let (value, depth) = match self.memo.as_ref().and_then(|memo| memo.get(&key)) {
            Some(&Entry::OnStack(index)) => self.copy(index)?,
            Some(Entry::Saved(value, depth)) => {
                (charged_copy(value, &mut self.copy_bytes_left)?, *depth)
            }
            Some(Entry::Unset) | None => return Err(NO_MEMO),
        };
        self.push_copy(value, depth)
    }

    pub fn duplicate(&mut self) -> Result<(), DecodeError> {
        let (value, depth) = self.copy(self.below_top(1)?)?;
        self.push_copy(value, depth)
    }

    fn push_copy(&mut self, value: Value, depth: usize) -> Result<(), DecodeError> {
        self.count(depth)?;
        self.slots.push(Slot {
            value,
            depth,
            memo: None,
            shared: true,
        });
        Ok(())
    }
}

fn charged_copy(value: &Value, bytes_left: &mut usize) -> Result<Value, DecodeError> {
    *bytes_left = bytes_left
        .checked_sub(value.weight())
        .ok_or(DecodeError::TooManyCopies)?;
    Ok(value.clone())
}

fn entries_read(mut ops: Ops<'_>, limit: usize) -> Result<HashMap<u32, Entry>, DecodeError> {
    let mut entries = HashMap::new();
    while entries.len() <= limit {
        match ops.read()? {
            Op::Get(key) => drop(entries.insert(key, Entry::Unset)),
            Op::Stop => return Ok(entries),
            _ => {}
        }
    }
    Err(DecodeError::TooManyElements(limit))
}
