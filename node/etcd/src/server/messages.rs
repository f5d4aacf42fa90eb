//! The framing of gRPC messages in a body: a compression flag, a length, and the message.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::BodyExt as _;
use standby_core::texts::etcd::TOO_LARGE;
use standby_interface::Limit;
use tonic::Status;
use tonic::body::Body;

use super::MessageLimits;
use crate::codec::PREFIX_BYTES;
use crate::error::EtcdError;
use crate::memory::Account;

/// Fills in the prefix of a message that follows [`PREFIX_BYTES`] placeholders.
pub(crate) fn finish(mut framed: Vec<u8>, is_compressed: bool) -> Result<Bytes, Status> {
    let length = u32::try_from(framed.len() - PREFIX_BYTES);
    let length =
        length.map_err(|_| Status::resource_exhausted(format!("grpc: message {TOO_LARGE}")))?;
    framed[0] = is_compressed.into();
    framed[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(framed.into())
}

/// The response of a call that encodes its own `body`.
pub(super) fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, grpc);
    response
}

/// A part of a gRPC body.
pub(crate) enum Item {
    Message { is_compressed: bool, bytes: Bytes },
    Trailers(HeaderMap),
}

/// Reads a body message by message.
pub(crate) struct Messages {
    body: Body,
    buffered: Bytes,
    trailers: Option<HeaderMap>,
    limits: Option<MessageLimits>,
    /// Pays for a message while its parts arrive.
    account: Option<Arc<Account>>,
}

impl Messages {
    pub(crate) fn new(body: Body) -> Self {
        Self {
            body,
            buffered: Bytes::new(),
            trailers: None,
            limits: None,
            account: None,
        }
    }

    pub(crate) fn of_client(body: Body, limits: MessageLimits, account: Arc<Account>) -> Self {
        Self {
            limits: Some(limits),
            account: Some(account),
            ..Self::new(body)
        }
    }

    /// The next part; `None` at the end of the body. Not cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Item>, Status> {
        if !self.fill(PREFIX_BYTES).await? {
            return Ok(self.trailers.take().map(Item::Trailers));
        }
        let is_compressed = self.buffered.get_u8() != 0;
        let length = self.buffered.get_u32() as usize;
        if let Some(limits) = &self.limits
            && length > limits.message_bytes()
        {
            return Err(limits.exceeded_by(length as u64));
        }
        if !self.fill(length).await? {
            return Err(truncated());
        }
        let bytes = self.buffered.split_to(length);
        Ok(Some(Item::Message {
            is_compressed,
            bytes,
        }))
    }

    /// Buffers at least `needed` bytes. Returns `false` if the body ends without any.
    async fn fill(&mut self, needed: usize) -> Result<bool, Status> {
        if self.buffered.len() >= needed {
            return Ok(true);
        }
        let mut joined = std::mem::take(&mut self.buffered).to_vec();
        let mut memory = self.account.as_ref().and_then(Account::request);
        while joined.len() < needed {
            let Some(data) = self.receive().await? else {
                return if joined.is_empty() {
                    Ok(false)
                } else {
                    Err(truncated())
                };
            };
            if joined.is_empty() && data.len() >= needed {
                self.buffered = data;
                return Ok(true);
            }
            if (memory.as_mut()).is_some_and(|memory| !memory.grow(data.len() as u64)) {
                return Err(EtcdError::TooManyRequests(Limit::RequestMemory).into());
            }
            joined.extend_from_slice(&data);
        }
        self.buffered = joined.into();
        Ok(true)
    }

    /// The next data; `None` once only trailers are left.
    async fn receive(&mut self) -> Result<Option<Bytes>, Status> {
        let frame = self.body.frame().await.transpose()?;
        match frame.map(hyper::body::Frame::into_data) {
            Some(Ok(data)) => return Ok(Some(data)),
            Some(Err(frame)) => self.trailers = frame.into_trailers().ok(),
            None => {}
        }
        self.body = Body::empty();
        Ok(None)
    }
}

fn truncated() -> Status {
    Status::internal("grpc: the stream ended within a message")
}
