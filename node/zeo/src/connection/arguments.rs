//! Typed access to a call's positional arguments. A missing argument reads as `None`.

use bytes::Bytes;
use standby_zeo_protocol::{Call, Exception, Oid, Tid, Value};

use crate::errors::type_error;

static MISSING: Value = Value::None;

#[derive(Clone, Copy)]
pub(super) struct Arguments<'a>(&'a Call);

impl<'a> Arguments<'a> {
    pub(super) fn of(call: &'a Call) -> Self {
        Self(call)
    }

    /// The message ID, which the reply repeats.
    pub(super) fn id(self) -> &'a Value {
        &self.0.id
    }

    pub(super) fn name(self) -> &'a [u8] {
        &self.0.method
    }

    /// The method's name, shortened for messages.
    pub(super) fn method(self) -> String {
        self.name()
            .escape_ascii()
            .take(64)
            .map(char::from)
            .collect()
    }

    pub(super) fn is_given(self, index: usize) -> bool {
        index < self.0.args.len()
    }

    pub(super) fn value(self, index: usize) -> &'a Value {
        self.0.args.get(index).unwrap_or(&MISSING)
    }

    pub(super) fn get<T>(
        self,
        index: usize,
        expected: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<T, Exception> {
        let value = self.value(index);
        convert(value).ok_or_else(|| {
            let method = self.method();
            let position = index + 1;
            type_error(format!(
                "argument {position} of {method} must be {expected}, not {value}"
            ))
        })
    }

    /// Reads an argument that may be `None`.
    pub(super) fn optional<T>(
        self,
        index: usize,
        read: impl FnOnce(Self, usize) -> Result<T, Exception>,
    ) -> Result<Option<T>, Exception> {
        (!self.value(index).is_none())
            .then(|| read(self, index))
            .transpose()
    }

    pub(super) fn oid(self, index: usize) -> Result<Oid, Exception> {
        self.get(index, "an object ID of 8 bytes", Value::as_oid)
    }

    pub(super) fn tid(self, index: usize) -> Result<Tid, Exception> {
        self.get(index, "a transaction ID of 8 bytes", Value::as_tid)
    }

    /// The serial of a store. `FileStorage` ignores that of a new object, so tools also send `None`,
    /// the number 0 or an empty string for it.
    pub(super) fn serial(self, index: usize) -> Result<Tid, Exception> {
        match self.value(index) {
            Value::None | Value::Int(0) => Ok(Tid::ZERO),
            Value::Bytes(text) | Value::Str(text) if text.is_empty() => Ok(Tid::ZERO),
            _ => self.tid(index),
        }
    }

    pub(super) fn bytes(self, index: usize) -> Result<Bytes, Exception> {
        self.get(index, "bytes", |value| value.as_bytes().cloned())
    }

    /// A count or an index, saturated: callers pass huge numbers or infinity to mean "all".
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub(super) fn number(self, index: usize, default: i64) -> Result<i64, Exception> {
        if !self.is_given(index) {
            return Ok(default);
        }
        self.get(index, "a number", |value| match value {
            Value::BigInt(_) => Some(i64::MAX),
            Value::Float(number) => Some(*number as i64),
            other => other.as_int(),
        })
    }
}
