//! ZEO's wire protocol and ZODB's data formats. Pickles are parsed, never executed.

#![forbid(unsafe_code)]

pub mod datafs;
mod encode;
mod error;
pub mod extension;
pub mod frame;
mod ids;
mod input;
pub mod limits;
mod message;
mod msgpack;
mod pickle;
pub mod record;
mod time;
mod value;

pub use encode::{Dict, Encode, Encoder, Encoding};
pub use error::{DecodeError, ExtensionError, RecordError};
pub use ids::{Oid, Tid};
pub use message::{Call, Decoder, Exception, Message};
pub use value::{Object, Value};
