//! Messages: tuples of an ID, a flag, a method name and the arguments or result.

use bytes::{Bytes, BytesMut};

use crate::limits::{DEPTH_MAX, ELEMENTS_MAX, SERVER_ELEMENTS_MAX};
use crate::pickle::{self, Loader};
use crate::{DecodeError, Encode, Encoding, Oid, Value, frame, msgpack};

const REPLY: &str = ".reply";
const ERROR_FLAG: i64 = 2;
const HEARTBEAT_ID: i64 = -1;

/// A decoded message.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    /// A request or a one-way call.
    Call(Call),
    /// The answer to a request.
    Reply {
        /// The request's ID.
        id: Value,
        /// What the method returned or raised.
        result: Result<Value, Exception>,
    },
    /// A client's keep-alive, which needs no answer.
    Heartbeat,
}

/// A method call.
#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    /// Any value; the reply repeats it. Clients use `(oid, tid)` for `loadBefore`.
    pub id: Value,
    /// The caller expects no reply.
    pub one_way: bool,
    /// The method's name.
    pub method: Bytes,
    /// The positional arguments.
    pub args: Vec<Value>,
}

/// A Python exception in an error reply.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{class}: {}", self.message())]
pub struct Exception {
    /// The class with its module, such as `ZODB.POSException.POSKeyError`.
    pub class: String,
    /// The exception's attributes as a dictionary or, if it has none, its arguments as a tuple.
    pub data: Value,
}

impl Exception {
    /// An exception of the given class.
    pub fn new(class: impl Into<String>, data: Value) -> Self {
        Self {
            class: class.into(),
            data,
        }
    }

    /// The exception's text in full, or its shortened data if that is not a single string.
    pub fn message(&self) -> String {
        match self.data.as_slice() {
            Some([Value::Str(message)]) => String::from_utf8_lossy(message).into_owned(),
            _ => self.data.to_string(),
        }
    }
}

/// Decodes the messages of one connection.
pub struct Decoder {
    encoding: Encoding,
    elements_max: usize,
    loader: Loader,
}

impl Decoder {
    /// A decoder for what clients send.
    pub fn new(encoding: Encoding) -> Self {
        Self::with_limit(encoding, ELEMENTS_MAX)
    }

    /// A decoder for what servers send, which includes long lists of object IDs.
    pub fn for_client(encoding: Encoding) -> Self {
        Self::with_limit(encoding, SERVER_ELEMENTS_MAX)
    }

    fn with_limit(encoding: Encoding, elements_max: usize) -> Self {
        Self {
            encoding,
            elements_max,
            loader: Loader::new(elements_max, DEPTH_MAX),
        }
    }

    /// Decodes a pickle or msgpack document of any shape.
    pub fn value(&mut self, document: &Bytes) -> Result<Value, DecodeError> {
        match self.encoding {
            Encoding::Pickle | Encoding::Python2 => self.loader.load(document),
            Encoding::Msgpack => msgpack::load(document, self.elements_max),
        }
    }

    /// Finds the object and the start of its record in the first bytes of a call that stores a large one.
    /// Such a call has the object's ID, a serial and the record as its first arguments.
    pub fn peek_record<'a>(&self, start: &'a [u8]) -> Option<(Oid, &'a [u8])> {
        let (oid, record) = match self.encoding {
            Encoding::Pickle | Encoding::Python2 => pickle::peek_record(start)?,
            Encoding::Msgpack => msgpack::peek_record(start)?,
        };
        Some((Oid(u64::from_be_bytes(oid)), record))
    }

    /// Decodes a message that [`frame::split`] returned.
    pub fn decode(&mut self, frame: &Bytes) -> Result<Message, DecodeError> {
        let malformed = DecodeError::Malformed;
        let [id, flag, method, body] = into_items(self.value(frame)?)
            .and_then(|items| <[Value; 4]>::try_from(items).ok())
            .ok_or(malformed("a message must be a tuple of four items"))?;
        if matches!(id, Value::Int(HEARTBEAT_ID)) {
            return Ok(Message::Heartbeat);
        }
        let (Value::Str(method) | Value::Bytes(method)) = method else {
            return Err(malformed("a method name must be a string"));
        };
        if method != REPLY {
            let args = into_items(body).ok_or(malformed("a call's arguments must be a tuple"))?;
            return Ok(Message::Call(Call {
                id,
                one_way: flag.is_true(),
                method,
                args,
            }));
        }
        if !flag.is_true() {
            return Ok(Message::Reply {
                id,
                result: Ok(body),
            });
        }
        let exception = into_items(body)
            .and_then(|items| <[Value; 2]>::try_from(items).ok())
            .and_then(|[class, data]| Some(Exception::new(class.as_str()?, data)))
            .ok_or(malformed("an error reply must hold a class name and data"))?;
        Ok(Message::Reply {
            id,
            result: Err(exception),
        })
    }
}

fn into_items(value: Value) -> Option<Vec<Value>> {
    match value {
        Value::Tuple(items) | Value::List(items) => Some(items),
        _ => None,
    }
}

/// Each of these appends one framed message.
impl Encoding {
    /// A call that expects a reply. `args` is a tuple.
    pub fn request(self, out: &mut BytesMut, id: impl Encode, method: &str, args: impl Encode) {
        self.message(out, (id, false, method, args));
    }

    /// A call that expects no reply. `args` is a tuple.
    pub fn one_way(self, out: &mut BytesMut, method: &str, args: impl Encode) {
        self.message(out, (0, true, method, args));
    }

    /// The result of the request `id`.
    pub fn reply(self, out: &mut BytesMut, id: &Value, result: impl Encode) {
        self.message(out, (id, 0, REPLY, result));
    }

    /// The failure of the request `id`.
    pub fn error(self, out: &mut BytesMut, id: &Value, exception: &Exception) {
        self.message(
            out,
            (id, ERROR_FLAG, REPLY, (&exception.class, &exception.data)),
        );
    }

    fn message(self, out: &mut BytesMut, message: impl Encode) {
        frame::write_with(out, |out| self.dump(out, message));
    }
}
