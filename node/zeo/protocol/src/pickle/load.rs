//! Builds a [`Value`] from a pickle.

use std::borrow::Cow;

use bytes::Bytes;

use super::stack::Stack;
use super::{Op, Ops, Text, text};
use crate::value::{Origin, Step};
use crate::{DecodeError, Value};

const WRONG_TARGET: DecodeError =
    DecodeError::Malformed("a pickle opcode changes a value of the wrong type");

/// Reads pickles, reusing its stack.
pub(crate) struct Loader {
    stack: Stack,
    protocol: u8,
}

impl Loader {
    pub fn new(elements_max: usize, depth_max: usize) -> Self {
        Self {
            stack: Stack::new(elements_max, depth_max),
            protocol: 0,
        }
    }

    /// Reads the first pickle in `pickle`. As in Python, anything after it is ignored.
    pub fn load(&mut self, pickle: &Bytes) -> Result<Value, DecodeError> {
        self.protocol = 0;
        self.stack.begin(pickle.len());
        let result = self.run(pickle);
        self.stack.clear();
        result
    }

    fn run(&mut self, pickle: &Bytes) -> Result<Value, DecodeError> {
        let mut ops = Ops::new(pickle);
        loop {
            let stack = &mut self.stack;
            match ops.read()? {
                Op::Stop => return stack.result(),
                Op::Protocol(version) => self.protocol = version,
                Op::Mark => stack.mark()?,
                Op::Pop => stack.discard()?,
                Op::PopMark => drop(stack.pop_many(None)?),
                Op::Dup => stack.duplicate()?,
                Op::Put(key) => stack.put(key, &ops)?,
                Op::Get(key) => stack.get(key)?,
                Op::None => stack.push(Value::None, 0)?,
                Op::Bool(value) => stack.push(Value::Bool(value), 0)?,
                Op::Int(value) => stack.push(Value::Int(value), 0)?,
                Op::BigInt(bytes) => stack.push(Value::from_le_bytes(bytes), 0)?,
                Op::BigDecimal(digits) => {
                    let value: i128 = text::number(digits)?;
                    stack.push(Value::from_le_bytes(&value.to_le_bytes()), 0)?;
                }
                Op::Float(value) => stack.push(Value::Float(value), 0)?,
                Op::Text(kind, Cow::Borrowed(text)) => self.text(kind, pickle.slice_ref(text))?,
                Op::Text(kind, Cow::Owned(text)) => self.text(kind, text.into())?,
                Op::Tuple(count) => {
                    let (items, depth) = stack.pop_many(count)?;
                    stack.push(Value::Tuple(items), depth)?;
                }
                Op::List(count) => {
                    let (items, depth) = stack.pop_many(count)?;
                    stack.push(Value::List(items), depth)?;
                }
                Op::Dict(count) => {
                    let (items, depth) = stack.pop_many(count)?;
                    stack.push(Value::Dict(pairs(items)?.collect()), depth)?;
                }
                op @ (Op::Append(_) | Op::SetItems(_) | Op::AddItems | Op::Build) => {
                    self.change(&op)?;
                }
                op => {
                    let (object, depth) = self.object(&op, pickle)?;
                    self.stack.push(object, depth)?;
                }
            }
        }
    }

    #[inline]
    fn text(&mut self, kind: Text, bytes: Bytes) -> Result<(), DecodeError> {
        match kind {
            // ZODB reads a Python 2 string as text if it is ASCII, and as bytes otherwise.
            Text::Legacy if bytes.is_ascii() => self.stack.push(Value::Str(bytes), 0),
            Text::Bytes | Text::Legacy => self.stack.push(Value::Bytes(bytes), 0),
            Text::Str => self.stack.push(Value::Str(bytes), 0),
            Text::ByteArray => self
                .stack
                .push(builtin("bytearray", Value::Bytes(bytes)), 2),
        }
    }

    fn change(&mut self, op: &Op<'_>) -> Result<(), DecodeError> {
        let (count, extra_depth) = match op {
            Op::Append(count) | Op::SetItems(count) => (*count, 0),
            Op::Build => (Some(1), 0),
            _ => (None, 2),
        };
        let (mut items, depth) = self.stack.pop_many(count)?;
        match (op, self.stack.top_mut(depth + extra_depth)?) {
            (Op::Append(_), Value::List(list)) if list.is_empty() => *list = items,
            (Op::Append(_), Value::List(list)) => list.extend(items),
            (Op::SetItems(_), Value::Dict(dict)) => dict.extend(pairs(items)?),
            (Op::Append(_), Value::Object(object)) => object.steps.push(Step::Append(items)),
            (Op::SetItems(_), Value::Object(object)) => object.steps.push(Step::SetItems(items)),
            (Op::Build, Value::Object(object)) => object.steps.extend(items.pop().map(Step::State)),
            (Op::AddItems, Value::Object(set)) => match &mut set.origin {
                Origin::Call(_, Value::Tuple(args)) => match &mut args[..] {
                    [Value::List(members)] => members.extend(items),
                    _ => return Err(WRONG_TARGET),
                },
                _ => return Err(WRONG_TARGET),
            },
            _ => return Err(WRONG_TARGET),
        }
        Ok(())
    }

    /// Creates an object and returns its depth. Types newer than protocol 3 become the calls that
    /// protocol 3 uses for them.
    fn object(&mut self, op: &Op<'_>, pickle: &Bytes) -> Result<(Value, usize), DecodeError> {
        let protocol = self.protocol;
        let named =
            |module, name| global(protocol, pickle.slice_ref(module), pickle.slice_ref(name));
        let stack = &mut self.stack;
        Ok(match *op {
            Op::Global(module, name) => (named(module, name)?, 0),
            Op::StackGlobal => match stack.pop()?.0 {
                [Value::Str(module), Value::Str(name)] => (global(protocol, module, name)?, 0),
                _ => {
                    return Err(DecodeError::Malformed(
                        "a pickled global's name is not a string",
                    ));
                }
            },
            Op::Reduce => {
                let ([callable, args], depth) = stack.pop()?;
                let value = match dict_items(&callable, &args) {
                    Some(items) => Value::Dict(items),
                    None => Origin::Call(callable, args).into(),
                };
                (value, depth)
            }
            Op::NewObj => {
                let ([class, args], depth) = stack.pop()?;
                (Origin::New(class, args).into(), depth)
            }
            Op::NewObjEx => {
                let (args, depth) = stack.pop_many(Some(3))?;
                let function = Origin::global("copyreg", "__newobj_ex__");
                (Origin::Call(function, Value::Tuple(args)).into(), depth + 1)
            }
            Op::Inst(module, name) => {
                let (mut parts, depth) = stack.pop_many(None)?;
                parts.insert(0, named(module, name)?);
                (Origin::Instance(parts).into(), depth)
            }
            Op::Obj => {
                let (parts, depth) = stack.pop_many(None)?;
                (Origin::Instance(parts).into(), depth)
            }
            Op::EmptySet => (builtin("set", Value::List(Vec::new())), 3),
            Op::FrozenSet => {
                let (members, depth) = stack.pop_many(None)?;
                (builtin("frozenset", Value::List(members)), depth + 2)
            }
            _ => {
                return Err(DecodeError::Malformed(
                    "the pickle refers to an object outside it",
                ));
            }
        })
    }
}

fn pairs(items: Vec<Value>) -> Result<impl Iterator<Item = (Value, Value)>, DecodeError> {
    if !items.len().is_multiple_of(2) {
        return Err(DecodeError::Malformed(
            "a pickled dict has a key without a value",
        ));
    }
    let mut items = items.into_iter();
    Ok(std::iter::from_fn(move || items.next().zip(items.next())))
}

/// The items of a call to `dict`, which is how a subclass may pickle itself as a plain dictionary.
fn dict_items(callable: &Value, args: &Value) -> Option<Vec<(Value, Value)>> {
    if *callable != Origin::global("builtins", "dict") {
        return None;
    }
    let pair = |item: &Value| match item.as_slice()? {
        [key, value] => Some((key.clone(), value.clone())),
        _ => None,
    };
    match args.as_slice()? {
        [] => Some(Vec::new()),
        [Value::Dict(items)] => Some(items.clone()),
        [items] => items.as_slice()?.iter().map(pair).collect(),
        _ => None,
    }
}

fn builtin(name: &'static str, argument: Value) -> Value {
    Origin::Call(
        Origin::global("builtins", name),
        Value::Tuple(vec![argument]),
    )
    .into()
}

/// Python renames Python 2's globals only below protocol 3, so they are renamed before they are
/// written back in protocol 3.
fn global(protocol: u8, module: Bytes, name: Bytes) -> Result<Value, DecodeError> {
    if module.contains(&b'\n') || name.contains(&b'\n') {
        return Err(DecodeError::Malformed(
            "a pickled global's name has a line break",
        ));
    }
    let (module, name) = match (&module[..], &name[..]) {
        _ if protocol >= 3 => (module, name),
        (b"__builtin__", b"unicode") => ("builtins".into(), "str".into()),
        (b"__builtin__", b"long") => ("builtins".into(), "int".into()),
        (b"__builtin__", b"xrange") => ("builtins".into(), "range".into()),
        (b"__builtin__" | b"exceptions", _) => ("builtins".into(), name),
        (b"copy_reg", _) => ("copyreg".into(), name),
        (b"UserDict" | b"UserList" | b"UserString", _) => ("collections".into(), name),
        _ => (module, name),
    };
    Ok(Origin::Global(module, name).into())
}
