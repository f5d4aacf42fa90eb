//! Splits a pickle into operations. Opcodes that differ only in their argument's format are merged.

use std::borrow::Cow;
use std::ops::Range;

use super::{opcode as code, text};
use crate::input::Input;
use crate::{DecodeError, Value};

const PROTOCOL_MAX: u8 = 5;

/// The Python type of a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Text {
    Bytes,
    Str,
    /// A Python 2 `str`.
    Legacy,
    ByteArray,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Op<'a> {
    Protocol(u8),
    Stop,
    Mark,
    Pop,
    PopMark,
    Dup,
    /// Stores the top of the stack in the memo; without an index, in the next free entry.
    Put(Option<u32>),
    Get(u32),
    None,
    Bool(bool),
    Int(i64),
    /// An integer beyond 64 bits, in little-endian two's complement.
    BigInt(&'a [u8]),
    /// An integer beyond 64 bits, in decimal.
    BigDecimal(&'a [u8]),
    Float(f64),
    Text(Text, Cow<'a, [u8]>),
    /// Each of these takes that many values, or with `None` all since the last mark.
    Tuple(Option<usize>),
    List(Option<usize>),
    Dict(Option<usize>),
    Append(Option<usize>),
    SetItems(Option<usize>),
    EmptySet,
    AddItems,
    FrozenSet,
    Global(&'a [u8], &'a [u8]),
    StackGlobal,
    Reduce,
    Build,
    NewObj,
    NewObjEx,
    Inst(&'a [u8], &'a [u8]),
    Obj,
    /// A value from outside the pickle: a `copyreg` extension code or an out-of-band buffer.
    External,
    /// A persistent ID in protocol 0.
    TextPersistentId(&'a [u8]),
    PersistentId,
}

#[derive(Clone)]
pub(crate) struct Ops<'a> {
    input: Input<'a>,
    cut_value: Option<Range<usize>>,
}

impl<'a> Ops<'a> {
    pub fn new(pickle: &'a [u8]) -> Self {
        Self {
            input: Input::new(pickle),
            cut_value: None,
        }
    }

    pub fn offset(&self) -> usize {
        self.input.offset()
    }

    /// The offsets of the string or integer inside which the input has ended, if its length is known.
    pub fn cut_value(&self) -> Option<Range<usize>> {
        self.cut_value.clone()
    }

    #[inline]
    pub fn read(&mut self) -> Result<Op<'a>, DecodeError> {
        loop {
            return Ok(match self.input.byte()? {
                // Frames only help buffering, and a read-only buffer is the same value.
                code::FRAME => {
                    self.input.take(8)?;
                    continue;
                }
                code::READONLY_BUFFER => continue,
                code::STOP => Op::Stop,
                code::MARK => Op::Mark,
                code::POP => Op::Pop,
                code::POP_MARK => Op::PopMark,
                code::DUP => Op::Dup,
                code::MEMOIZE => Op::Put(None),
                code::NONE => Op::None,
                code::NEWTRUE => Op::Bool(true),
                code::NEWFALSE => Op::Bool(false),
                code::EMPTY_TUPLE => Op::Tuple(Some(0)),
                code::TUPLE1 => Op::Tuple(Some(1)),
                code::TUPLE2 => Op::Tuple(Some(2)),
                code::TUPLE3 => Op::Tuple(Some(3)),
                code::TUPLE => Op::Tuple(None),
                code::EMPTY_LIST => Op::List(Some(0)),
                code::LIST => Op::List(None),
                code::EMPTY_DICT => Op::Dict(Some(0)),
                code::DICT => Op::Dict(None),
                code::APPEND => Op::Append(Some(1)),
                code::APPENDS => Op::Append(None),
                code::SETITEM => Op::SetItems(Some(2)),
                code::SETITEMS => Op::SetItems(None),
                code::EMPTY_SET => Op::EmptySet,
                code::ADDITEMS => Op::AddItems,
                code::FROZENSET => Op::FrozenSet,
                code::STACK_GLOBAL => Op::StackGlobal,
                code::REDUCE => Op::Reduce,
                code::BUILD => Op::Build,
                code::NEWOBJ => Op::NewObj,
                code::NEWOBJ_EX => Op::NewObjEx,
                code::OBJ => Op::Obj,
                code::NEXT_BUFFER => Op::External,
                code::BINPERSID => Op::PersistentId,
                opcode => self.with_argument(opcode)?,
            });
        }
    }

    #[inline]
    fn with_argument(&mut self, opcode: u8) -> Result<Op<'a>, DecodeError> {
        let input = &mut self.input;
        Ok(match opcode {
            code::PROTO => match input.byte()? {
                version @ ..=PROTOCOL_MAX => Op::Protocol(version),
                _ => {
                    return Err(DecodeError::Malformed(
                        "the pickle protocol is newer than 5",
                    ));
                }
            },
            code::BINPUT => Op::Put(Some(input.byte()?.into())),
            code::LONG_BINPUT => Op::Put(Some(u32::from_le_bytes(input.array()?))),
            code::PUT => Op::Put(Some(text::number(input.line()?)?)),
            code::BINGET => Op::Get(input.byte()?.into()),
            code::LONG_BINGET => Op::Get(u32::from_le_bytes(input.array()?)),
            code::GET => Op::Get(text::number(input.line()?)?),
            code::BININT1 => Op::Int(input.byte()?.into()),
            code::BININT2 => Op::Int(u16::from_le_bytes(input.array()?).into()),
            code::BININT => Op::Int(i32::from_le_bytes(input.array()?).into()),
            code::LONG1 => binary_integer(self.counted::<1>()?),
            code::LONG4 => binary_integer(self.counted::<4>()?),
            code::INT | code::LONG => decimal_integer(input.line()?),
            code::BINFLOAT => Op::Float(f64::from_be_bytes(input.array()?)),
            code::FLOAT => Op::Float(text::number(input.line()?)?),
            code::SHORT_BINBYTES => self.text::<1>(Text::Bytes)?,
            code::BINBYTES => self.text::<4>(Text::Bytes)?,
            code::BINBYTES8 => self.text::<8>(Text::Bytes)?,
            code::BYTEARRAY8 => self.text::<8>(Text::ByteArray)?,
            code::SHORT_BINUNICODE => self.text::<1>(Text::Str)?,
            code::BINUNICODE => self.text::<4>(Text::Str)?,
            code::BINUNICODE8 => self.text::<8>(Text::Str)?,
            code::SHORT_BINSTRING => self.text::<1>(Text::Legacy)?,
            code::BINSTRING => self.text::<4>(Text::Legacy)?,
            code::STRING => Op::Text(Text::Legacy, text::quoted(input.line()?)?.into()),
            code::UNICODE => Op::Text(Text::Str, text::unicode(input.line()?)?.into()),
            code::GLOBAL => Op::Global(input.line()?, input.line()?),
            code::INST => Op::Inst(input.line()?, input.line()?),
            code::PERSID => Op::TextPersistentId(input.line()?),
            code::EXT1 => input.take(1).map(|_| Op::External)?,
            code::EXT2 => input.take(2).map(|_| Op::External)?,
            code::EXT4 => input.take(4).map(|_| Op::External)?,
            _ => {
                return Err(DecodeError::Opcode {
                    opcode,
                    offset: input.offset() - 1,
                });
            }
        })
    }

    /// The bytes after a little-endian length of `N` bytes.
    fn counted<const N: usize>(&mut self) -> Result<&'a [u8], DecodeError> {
        let mut len = [0; 8];
        len[..N].copy_from_slice(&self.input.array::<N>()?);
        let len = usize::try_from(u64::from_le_bytes(len)).unwrap_or(usize::MAX);
        let start = self.offset();
        let taken = self.input.take(len);
        taken.inspect_err(|_| self.cut_value = Some(start..start.saturating_add(len)))
    }

    fn text<const N: usize>(&mut self, kind: Text) -> Result<Op<'a>, DecodeError> {
        Ok(Op::Text(kind, self.counted::<N>()?.into()))
    }
}

fn binary_integer(bytes: &[u8]) -> Op<'_> {
    match (bytes.len() <= 8).then(|| Value::from_le_bytes(bytes)) {
        Some(Value::Int(value)) => Op::Int(value),
        _ => Op::BigInt(bytes),
    }
}

fn decimal_integer(line: &[u8]) -> Op<'_> {
    match line.strip_suffix(b"L").unwrap_or(line) {
        b"00" => Op::Bool(false),
        b"01" => Op::Bool(true),
        digits => text::number(digits).map_or(Op::BigDecimal(digits), Op::Int),
    }
}
