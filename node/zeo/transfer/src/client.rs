//! A ZEO client without a cache or reconnection.
//!
//! Calls are buffered until a method waits, so any number can be pipelined. There is no background
//! task: the socket is only read while a method waits.

mod connect;
mod storage;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use standby_zeo_protocol::limits::MESSAGE_BYTES_MAX;
use standby_zeo_protocol::{
    Call, DecodeError, Decoder, Encode, Encoding, Exception, Message, Oid, Tid, Value, frame,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub use connect::{ClientOptions, Socket, Tls};
pub use storage::{Revision, Store, TransactionId};

use crate::limits::{INVALIDATIONS_MAX, READ_BYTES, WRITE_BYTES};

/// Why a call failed. The connection stays usable only after `Server` and `Conflict`.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection was established.
    #[error("cannot connect to {address}: {cause}")]
    Connect {
        /// The server's address.
        address: String,
        /// The failure.
        cause: io::Error,
    },
    /// A certificate, key or server name is unusable.
    #[error("{0}")]
    Tls(String),
    /// The connection broke.
    #[error("the connection to the server failed: {0}")]
    Io(io::Error),
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// The server neither read nor wrote for this long.
    #[error("the server did not respond for {0:?}")]
    Timeout(Duration),
    /// The peer did not greet as a ZEO server does.
    #[error("no greeting from a ZEO 5 server ({0}); check the address and the TLS settings")]
    Greeting(String),
    /// A message is malformed.
    #[error("the server sent an invalid message: {0}")]
    Decode(#[from] DecodeError),
    /// A message has the wrong shape.
    #[error("the server sent an unexpected value: {0}")]
    Unexpected(String),
    /// The method raised an exception.
    #[error("the server raised {0}")]
    Server(Exception),
    /// The vote left these objects for the client to resolve. The transaction was aborted.
    #[error("write conflict on {0:?}")]
    Conflict(Vec<Oid>),
    /// The local source or destination of a blob failed.
    #[error("{0}")]
    Blob(io::Error),
}

impl ClientError {
    /// Whether the server raised an exception of this class. The module is ignored, because it
    /// depends on the server's version of Python.
    pub fn is(&self, class: &str) -> bool {
        let name = class.rsplit('.').next();
        matches!(self, Self::Server(raised) if raised.class.rsplit('.').next() == name)
    }

    /// Whether an established connection was lost, as in a failover.
    pub fn is_disconnect(&self) -> bool {
        matches!(self, Self::Io(_) | Self::Closed | Self::Timeout(_))
    }
}

/// Converts a result, or reports it as unexpected.
pub fn parse<T>(value: &Value, parse: impl FnOnce(&Value) -> Option<T>) -> Result<T, ClientError> {
    parse(value).ok_or_else(|| ClientError::Unexpected(value.to_string()))
}

/// A request whose reply has not been taken.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a reply is kept until it is taken"]
pub struct Pending(i64);

/// Another client's commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalidation {
    /// The transaction.
    pub tid: Tid,
    /// The objects that it changed.
    pub oids: Vec<Oid>,
}

/// A connection to a ZEO server.
pub struct Client {
    reader: Box<dyn AsyncRead + Send + Sync + Unpin>,
    writer: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    input: BytesMut,
    output: BytesMut,
    /// TLS may still hold written bytes.
    unflushed: bool,
    timeout: Duration,
    encoding: Encoding,
    decoder: Decoder,
    last_id: i64,
    replies: HashMap<i64, Result<Value, Exception>>,
    invalidations: VecDeque<Invalidation>,
    /// The received chunks of the blobs that are being downloaded.
    blob_chunks: Option<Vec<((Oid, Tid), Bytes)>>,
}

impl Client {
    /// Changes how long to wait while the server neither reads nor writes.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Buffers a request. `args` is a tuple.
    pub fn request(&mut self, method: &str, args: impl Encode) -> Pending {
        self.last_id += 1;
        self.encoding
            .request(&mut self.output, self.last_id, method, args);
        Pending(self.last_id)
    }

    /// Buffers a call that has no reply. `args` is a tuple.
    pub fn one_way(&mut self, method: &str, args: impl Encode) {
        self.encoding.one_way(&mut self.output, method, args);
    }

    /// Waits for a reply, sending buffered calls meanwhile. Replies can be taken in any order.
    pub async fn reply(&mut self, request: Pending) -> Result<Value, ClientError> {
        loop {
            if let Some(result) = self.replies.remove(&request.0) {
                return result.map_err(ClientError::Server);
            }
            self.exchange().await?;
        }
    }

    /// Whether [`Self::reply`] would return without waiting.
    pub fn has_reply(&self, request: &Pending) -> bool {
        self.replies.contains_key(&request.0)
    }

    /// Sends a request and waits for its reply.
    pub async fn call(&mut self, method: &str, args: impl Encode) -> Result<Value, ClientError> {
        let request = self.request(method, args);
        self.reply(request).await
    }

    /// Sends all buffered calls.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        while self.unflushed || !self.output.is_empty() {
            self.exchange().await?;
        }
        Ok(())
    }

    /// Sends the buffered calls if they are large, which bounds the buffer in a long run of calls.
    pub async fn flush_if_full(&mut self) -> Result<(), ClientError> {
        if self.output.len() >= WRITE_BYTES {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Takes the invalidations received so far, oldest first.
    pub fn take_invalidations(&mut self) -> Vec<Invalidation> {
        self.invalidations.drain(..).collect()
    }

    /// Takes the oldest invalidation, waiting for one if necessary.
    pub async fn next_invalidation(&mut self) -> Result<Invalidation, ClientError> {
        loop {
            if let Some(invalidation) = self.invalidations.pop_front() {
                return Ok(invalidation);
            }
            self.exchange().await?;
        }
    }

    /// Transfers some bytes and handles the messages that are complete.
    async fn exchange(&mut self) -> Result<(), ClientError> {
        self.transfer().await?;
        while let Some(frame) = frame::split(&mut self.input, MESSAGE_BYTES_MAX)? {
            match self.decoder.decode(&frame)? {
                Message::Reply { id, result } => {
                    let sent = |id: &i64| (1..=self.last_id).contains(id);
                    self.replies
                        .insert(parse(&id, |id| id.as_int().filter(sent))?, result);
                }
                Message::Call(call) => self.handle(call)?,
                Message::Heartbeat => {}
            }
        }
        Ok(())
    }

    /// Writes or reads once. A server stops reading while its replies are unread, so a client that
    /// only wrote would deadlock. Cancel safe.
    async fn transfer(&mut self) -> Result<(), ClientError> {
        if self.input.capacity() - self.input.len() < READ_BYTES / 16 {
            self.input.reserve(READ_BYTES);
        }
        let must_write = self.unflushed || !self.output.is_empty();
        let write = async {
            if !self.output.is_empty() {
                self.unflushed = true;
                if self.writer.write_buf(&mut self.output).await? == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
            }
            if self.output.is_empty() {
                self.writer.flush().await?;
                self.unflushed = false;
            }
            Ok(())
        };
        let result = tokio::select! {
            // Reading first finds the error reply of a server that then closed the connection.
            biased;
            read = self.reader.read_buf(&mut self.input) => match read {
                Ok(0) => return Err(ClientError::Closed),
                read => read.map(drop),
            },
            written = write, if must_write => written,
            () = tokio::time::sleep(self.timeout) => return Err(ClientError::Timeout(self.timeout)),
        };
        result.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ClientError::Closed,
            _ => ClientError::Io(error),
        })
    }

    fn handle(&mut self, call: Call) -> Result<(), ClientError> {
        let args = Value::Tuple(call.args);
        match &call.method[..] {
            b"invalidateTransaction" => {
                let invalidation = parse(&args, |args| match args.as_slice()? {
                    [tid, oids] => Some(Invalidation {
                        tid: tid.as_tid()?,
                        oids: as_oids(oids)?,
                    }),
                    _ => None,
                })?;
                if self.invalidations.len() == INVALIDATIONS_MAX {
                    self.invalidations.pop_front();
                }
                self.invalidations.push_back(invalidation);
            }
            b"receiveBlobChunk" => {
                let chunk = parse(&args, |args| match args.as_slice()? {
                    [oid, tid, chunk] => {
                        Some(((oid.as_oid()?, tid.as_tid()?), chunk.as_bytes()?.clone()))
                    }
                    _ => None,
                })?;
                if let Some(chunks) = &mut self.blob_chunks {
                    chunks.push(chunk);
                }
            }
            b"info" | b"receiveBlobStart" | b"receiveBlobStop" => {}
            _ => return Err(ClientError::Unexpected(Value::Str(call.method).to_string())),
        }
        Ok(())
    }
}

fn as_oids(list: &Value) -> Option<Vec<Oid>> {
    list.as_slice()?.iter().map(Value::as_oid).collect()
}
