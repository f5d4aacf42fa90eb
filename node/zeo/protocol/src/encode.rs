//! Writes values straight into an output buffer, in either encoding.

mod types;

use bytes::{BufMut, BytesMut};
use rmp::encode as msgpack;

pub use types::Dict;

use crate::frame::length;
use crate::pickle::{Op, Ops, Text, opcode as code};
use crate::value::{Origin, Step};
use crate::{Object, Value};

/// How the messages of a connection are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// `Z5`: pickle protocol 3.
    Pickle,
    /// `Z5` for Python 2, which reads protocol 3's bytes as a subclass of `str` that ZODB refuses.
    Python2,
    /// `M5`: msgpack.
    Msgpack,
}

impl Encoding {
    /// The first message of a connection.
    pub const fn handshake(self) -> &'static [u8] {
        match self {
            Self::Pickle | Self::Python2 => b"Z5",
            Self::Msgpack => b"M5",
        }
    }

    /// The encoding that a first message names.
    pub fn from_handshake(message: &[u8]) -> Option<Self> {
        [Self::Pickle, Self::Msgpack]
            .into_iter()
            .find(|known| known.handshake() == message)
    }

    /// The encoding for replies to the sender of `call`. Only Python 2 pickles its own `str`.
    #[must_use]
    pub fn for_sender(self, call: &[u8]) -> Self {
        let mut ops = Ops::new(call);
        let mut ops = std::iter::from_fn(|| ops.read().ok());
        if self == Self::Pickle && ops.any(|op| matches!(op, Op::Text(Text::Legacy, _))) {
            Self::Python2
        } else {
            self
        }
    }

    /// Appends `value` as a complete pickle or msgpack document, without a frame.
    pub fn dump(self, out: &mut BytesMut, value: impl Encode) {
        if self != Self::Msgpack {
            out.put_slice(&[code::PROTO, 3]);
        }
        value.encode(&mut Encoder {
            encoding: self,
            out,
        });
        if self != Self::Msgpack {
            out.put_u8(code::STOP);
        }
    }
}

/// A Rust value with a Python form. Slices and vectors are lists, and `()` is the empty tuple.
pub trait Encode {
    /// Writes exactly one value.
    fn encode(&self, encoder: &mut Encoder<'_>);
}

/// The destination of [`Encode`].
pub struct Encoder<'a> {
    encoding: Encoding,
    out: &'a mut BytesMut,
}

impl Encoder<'_> {
    /// Runs an `rmp` function. Writing to a growable buffer cannot fail.
    fn pack<T, E>(
        &mut self,
        write: impl FnOnce(&mut bytes::buf::Writer<&mut BytesMut>) -> Result<T, E>,
    ) {
        let _ = write(&mut (&mut *self.out).writer());
    }

    fn none(&mut self) {
        match self.encoding {
            Encoding::Pickle | Encoding::Python2 => self.out.put_u8(code::NONE),
            Encoding::Msgpack => self.pack(|out| msgpack::write_nil(out)),
        }
    }

    fn bool(&mut self, value: bool) {
        match self.encoding {
            Encoding::Pickle | Encoding::Python2 => {
                self.out
                    .put_u8(if value { code::NEWTRUE } else { code::NEWFALSE });
            }
            Encoding::Msgpack => self.pack(|out| msgpack::write_bool(out, value)),
        }
    }

    fn int(&mut self, value: i64) {
        if self.encoding == Encoding::Msgpack {
            self.pack(|out| msgpack::write_sint(out, value));
        } else if let Ok(value) = u8::try_from(value) {
            self.out.put_slice(&[code::BININT1, value]);
        } else if let Ok(value) = u16::try_from(value) {
            self.out.put_u8(code::BININT2);
            self.out.put_u16_le(value);
        } else if let Ok(value) = i32::try_from(value) {
            self.out.put_u8(code::BININT);
            self.out.put_i32_le(value);
        } else {
            self.counted([code::LONG1, code::LONG4], &value.to_le_bytes());
        }
    }

    fn float(&mut self, value: f64) {
        match self.encoding {
            Encoding::Pickle | Encoding::Python2 => {
                self.out.put_u8(code::BINFLOAT);
                self.out.put_f64(value);
            }
            Encoding::Msgpack => self.pack(|out| msgpack::write_f64(out, value)),
        }
    }

    /// Writes a pickle opcode with a length of one byte, or its variant with four.
    fn counted(&mut self, [short, long]: [u8; 2], bytes: &[u8]) {
        if let Ok(len) = u8::try_from(bytes.len()) {
            self.out.put_slice(&[short, len]);
        } else {
            // The slack keeps the rest of the message from doubling a large buffer.
            self.out.reserve(bytes.len() + 64);
            self.out.put_u8(long);
            self.out.put_u32_le(length(bytes.len()));
        }
        self.out.put_slice(bytes);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        match self.encoding {
            Encoding::Python2 => self.counted([code::SHORT_BINSTRING, code::BINSTRING], bytes),
            Encoding::Pickle => self.counted([code::SHORT_BINBYTES, code::BINBYTES], bytes),
            Encoding::Msgpack => self.pack(|out| msgpack::write_bin(out, bytes)),
        }
    }

    fn str(&mut self, text: &[u8]) {
        match self.encoding {
            Encoding::Python2 if text.is_ascii() => self.bytes(text),
            Encoding::Pickle | Encoding::Python2 => {
                self.out.put_u8(code::BINUNICODE);
                self.out.put_u32_le(length(text.len()));
                self.out.put_slice(text);
            }
            // Python's msgpack refuses a whole message for one lone surrogate.
            Encoding::Msgpack => {
                self.pack(|out| msgpack::write_str(out, &String::from_utf8_lossy(text)));
            }
        }
    }

    /// Writes a tuple of the `len` values that `items` writes.
    fn tuple(&mut self, len: usize, items: impl FnOnce(&mut Self)) {
        if self.encoding == Encoding::Msgpack {
            return self.list(len, items);
        }
        match [code::EMPTY_TUPLE, code::TUPLE1, code::TUPLE2, code::TUPLE3].get(len) {
            Some(&opcode) => {
                items(self);
                self.out.put_u8(opcode);
            }
            None => self.marked(code::TUPLE, items),
        }
    }

    /// Writes a list of the `len` values that `items` writes.
    fn list(&mut self, len: usize, items: impl FnOnce(&mut Self)) {
        if self.encoding == Encoding::Msgpack {
            self.pack(|out| msgpack::write_array_len(out, length(len)));
            return items(self);
        }
        self.out.put_u8(code::EMPTY_LIST);
        if len > 0 {
            self.marked(code::APPENDS, items);
        }
    }

    /// Writes a dictionary of the `len` keys and values that `items` writes in turn.
    fn dict(&mut self, len: usize, items: impl FnOnce(&mut Self)) {
        if self.encoding == Encoding::Msgpack {
            self.pack(|out| msgpack::write_map_len(out, length(len)));
            return items(self);
        }
        self.out.put_u8(code::EMPTY_DICT);
        if len > 0 {
            self.marked(code::SETITEMS, items);
        }
    }

    fn marked(&mut self, opcode: u8, items: impl FnOnce(&mut Self)) {
        self.out.put_u8(code::MARK);
        items(self);
        self.out.put_u8(opcode);
    }

    fn each<T: Encode>(&mut self, items: &[T]) {
        for item in items {
            item.encode(self);
        }
    }

    fn value(&mut self, value: &Value) {
        let pickle = self.encoding != Encoding::Msgpack;
        match value {
            Value::None => self.none(),
            Value::Bool(value) => self.bool(*value),
            Value::Int(value) => self.int(*value),
            Value::Float(value) => self.float(*value),
            Value::Bytes(bytes) => self.bytes(bytes),
            Value::Str(text) => self.str(text),
            Value::Tuple(items) => self.tuple(items.len(), |this| this.each(items)),
            Value::List(items) => self.list(items.len(), |this| this.each(items)),
            Value::Dict(items) => self.dict(items.len(), |this| {
                for (key, value) in items {
                    // Python's msgpack only reads keys that are strings.
                    if pickle || key.as_bytes().is_some() {
                        this.value(key);
                    } else {
                        this.str(key.to_string().as_bytes());
                    }
                    this.value(value);
                }
            }),
            Value::BigInt(bytes) if pickle => self.counted([code::LONG1, code::LONG4], bytes),
            Value::Object(object) if pickle => self.object(object),
            Value::BigInt(_) | Value::Object(_) => match value.as_u64() {
                Some(value) => self.pack(|out| msgpack::write_u64(out, value)),
                None => self.str(value.to_string().as_bytes()),
            },
        }
    }

    fn object(&mut self, object: &Object) {
        match &object.origin {
            Origin::Global(module, name) => {
                self.out.put_u8(code::GLOBAL);
                for line in [module, name] {
                    self.out.put_slice(line);
                    self.out.put_u8(b'\n');
                }
            }
            Origin::Call(callable, args) => self.apply(code::REDUCE, &[callable, args]),
            Origin::New(class, args) => self.apply(code::NEWOBJ, &[class, args]),
            Origin::Instance(parts) => self.marked(code::OBJ, |this| this.each(parts)),
        }
        for step in &object.steps {
            match step {
                Step::State(state) => self.apply(code::BUILD, &[state]),
                Step::Append(items) => self.marked(code::APPENDS, |this| this.each(items)),
                Step::SetItems(items) => self.marked(code::SETITEMS, |this| this.each(items)),
            }
        }
    }

    fn apply(&mut self, opcode: u8, operands: &[&Value]) {
        self.each(operands);
        self.out.put_u8(opcode);
    }
}
