//! The Python values that messages carry.

mod display;
mod object;

use bytes::Bytes;

pub use object::Object;
pub(crate) use object::{Origin, Step};

use crate::{Oid, Tid};

/// A Python value. Decoded strings share the buffer of their message.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Value {
    /// `None`.
    #[default]
    None,
    /// A `bool`.
    Bool(bool),
    /// An `int` that fits 64 bits.
    Int(i64),
    /// Any other `int`, in little-endian two's complement.
    BigInt(Bytes),
    /// A `float`.
    Float(f64),
    /// `bytes`, or a Python 2 `str` that is not ASCII.
    Bytes(Bytes),
    /// A `str` in UTF-8. It is not validated: Python allows lone surrogates.
    Str(Bytes),
    /// A `tuple`, or a msgpack array.
    Tuple(Vec<Value>),
    /// A `list`.
    List(Vec<Value>),
    /// A `dict`, in insertion order.
    Dict(Vec<(Value, Value)>),
    /// Anything else that a pickle describes.
    Object(Box<Object>),
}

impl Value {
    /// A dictionary with string keys.
    pub fn dict(items: impl IntoIterator<Item = (&'static str, Value)>) -> Self {
        Self::Dict(
            items
                .into_iter()
                .map(|(key, value)| (key.into(), value))
                .collect(),
        )
    }

    /// Whether this is `None`.
    pub fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    /// Python's truth value.
    pub fn is_true(&self) -> bool {
        match self {
            Self::None => false,
            Self::Bool(value) => *value,
            Self::Int(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Bytes(bytes) | Self::Str(bytes) => !bytes.is_empty(),
            Self::Tuple(items) | Self::List(items) => !items.is_empty(),
            Self::Dict(items) => !items.is_empty(),
            Self::BigInt(_) | Self::Object(_) => true,
        }
    }

    /// An `int` or a `bool`.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(*value),
            Self::Bool(value) => Some(i64::from(*value)),
            _ => None,
        }
    }

    /// An `int` or a `bool` in the range of `u64`.
    pub fn as_u64(&self) -> Option<u64> {
        match self {
            Self::BigInt(bytes) => match bytes.split_first_chunk()? {
                (low, [0]) => Some(u64::from_le_bytes(*low)),
                _ => None,
            },
            _ => self.as_int()?.try_into().ok(),
        }
    }

    /// A `float`, an `int` or a `bool`.
    #[expect(clippy::cast_precision_loss, reason = "as Python's float()")]
    pub fn as_float(&self) -> Option<f64> {
        match self {
            Self::Float(value) => Some(*value),
            _ => self.as_int().map(|value| value as f64),
        }
    }

    /// `bytes`, or the UTF-8 of a `str`. Python 2 does not distinguish them.
    pub fn as_bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Bytes(bytes) | Self::Str(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// A `str` or `bytes` that is valid UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.as_bytes()?).ok()
    }

    /// An object ID.
    pub fn as_oid(&self) -> Option<Oid> {
        Oid::from_slice(self.as_bytes()?)
    }

    /// A transaction ID.
    pub fn as_tid(&self) -> Option<Tid> {
        Tid::from_slice(self.as_bytes()?)
    }

    /// The items of a `tuple` or a `list`.
    pub fn as_slice(&self) -> Option<&[Value]> {
        match self {
            Self::Tuple(items) | Self::List(items) => Some(items),
            _ => None,
        }
    }

    /// The items of a `dict`.
    pub fn as_dict(&self) -> Option<&[(Value, Value)]> {
        match self {
            Self::Dict(items) => Some(items),
            _ => None,
        }
    }

    /// The value of a string key in a `dict`.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let mut items = self.as_dict()?.iter();
        items
            .rfind(|(name, _)| name.is_str(key))
            .map(|(_, value)| value)
    }

    fn is_str(&self, text: &str) -> bool {
        matches!(self, Self::Str(bytes) if bytes == text)
    }

    /// The name of the Python type.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::None => "NoneType",
            Self::Bool(_) => "bool",
            Self::Int(_) | Self::BigInt(_) => "int",
            Self::Float(_) => "float",
            Self::Bytes(_) => "bytes",
            Self::Str(_) => "str",
            Self::Tuple(_) => "tuple",
            Self::List(_) => "list",
            Self::Dict(_) => "dict",
            Self::Object(_) => "object",
        }
    }

    /// Python's `==`, except that a tuple can equal a list: msgpack does not distinguish them.
    pub fn equals(&self, other: &Self) -> bool {
        if let (Some(a), Some(b)) = (self.as_int(), other.as_int()) {
            a == b
        } else if let (Some(a), Some(b)) = (self.as_float(), other.as_float()) {
            a.partial_cmp(&b).is_some_and(std::cmp::Ordering::is_eq)
        } else if let (Some(a), Some(b)) = (self.as_slice(), other.as_slice()) {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.equals(b))
        } else if let (Some(a), Some(b)) = (self.as_dict(), other.as_dict()) {
            a.len() == b.len()
                && a.iter()
                    .all(|(key, a)| lookup(b, key).is_some_and(|b| a.equals(b)))
        } else {
            self == other
        }
    }

    /// An integer from little-endian two's complement of any length.
    pub(crate) fn from_le_bytes(bytes: &[u8]) -> Self {
        let fill = if bytes.last().is_some_and(|&high| high >= 0x80) {
            0xff
        } else {
            0
        };
        let mut bytes = bytes;
        while let [.., next, high] = *bytes
            && high == fill
            && (next ^ fill) < 0x80
        {
            bytes = &bytes[..bytes.len() - 1];
        }
        let mut word = [fill; 8];
        match word.get_mut(..bytes.len()) {
            Some(low) => low.copy_from_slice(bytes),
            None => return Self::BigInt(Bytes::copy_from_slice(bytes)),
        }
        Self::Int(i64::from_le_bytes(word))
    }

    /// Roughly the bytes that a copy takes, in memory or encoded.
    pub fn weight(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::None | Self::Bool(_) | Self::Int(_) | Self::Float(_) => 0,
                Self::BigInt(bytes) | Self::Bytes(bytes) | Self::Str(bytes) => bytes.len(),
                Self::Tuple(items) | Self::List(items) => items.iter().map(Self::weight).sum(),
                Self::Dict(items) => items.iter().map(|(k, v)| k.weight() + v.weight()).sum(),
                Self::Object(object) => object.weight(),
            }
    }
}

/// The value of `key` among the items of a `dict`.
pub(crate) fn lookup<'a>(items: &'a [(Value, Value)], key: &Value) -> Option<&'a Value> {
    items
        .iter()
        .rfind(|(name, _)| name.equals(key))
        .map(|(_, value)| value)
}

macro_rules! from {
    ($($type:ty: |$value:ident| $body:expr;)*) => {$(
        impl From<$type> for Value {
            fn from($value: $type) -> Self {
                $body
            }
        }
    )*};
}

from! {
    bool: |value| Self::Bool(value);
    i32: |value| Self::Int(value.into());
    i64: |value| Self::Int(value);
    u32: |value| Self::Int(value.into());
    u64: |value| Self::from_le_bytes(&i128::from(value).to_le_bytes());
    usize: |value| Self::from(value as u64);
    f64: |value| Self::Float(value);
    Bytes: |value| Self::Bytes(value);
    &'static str: |value| Self::Str(value.into());
    String: |value| Self::Str(value.into());
    Oid: |value| Self::Bytes(Bytes::copy_from_slice(&value.to_bytes()));
    Tid: |value| Self::Bytes(Bytes::copy_from_slice(&value.to_bytes()));
    Vec<Value>: |value| Self::List(value);
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::None, Into::into)
    }
}
