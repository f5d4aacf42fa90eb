//! Splits a request's body into JSON values while it arrives, within the size and memory limits.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame};
use standby_core::texts::etcd::LARGER_THAN;
use standby_interface::Limit;
use tonic::Status;
use tonic::body::Body;

use super::scanner::Scanner;
use crate::error::EtcdError;
use crate::limits::{GATEWAY_DISCARD_MS, GATEWAY_JSON_FACTOR};
use crate::memory::{Account, Charge};
use crate::server::MessageLimits;

/// The JSON values of a body.
pub(super) struct Documents {
    /// `None` after its end.
    body: Option<Body>,
    /// Received, but not scanned yet.
    rest: Bytes,
    limits: MessageLimits,
    account: Arc<Account>,
}

/// A value that arrived in several parts, with the charge for it.
struct Joined {
    bytes: Vec<u8>,
    _memory: Option<Charge>,
}

impl Joined {
    fn into_bytes(bytes: Vec<u8>, memory: Option<Charge>) -> Bytes {
        Bytes::from_owner(Self {
            bytes,
            _memory: memory,
        })
    }
}

impl AsRef<[u8]> for Joined {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Documents {
    pub(super) fn new(body: Body, limits: MessageLimits, extensions: &http::Extensions) -> Self {
        Self {
            body: Some(body),
            rest: Bytes::new(),
            account: Arc::clone(limits.account(extensions)),
            limits,
        }
    }

    /// The next value, whose syntax is valid; `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let mut scanner = Scanner::default();
        let mut joined = Vec::new();
        let mut memory = self.account.request();
        loop {
            if joined.is_empty() {
                let spaces = self
                    .rest
                    .iter()
                    .take_while(|byte| Scanner::is_space(**byte));
                self.rest.advance(spaces.count());
            }
            let end = scanner.feed(&self.rest).map_err(Status::invalid_argument)?;
            let part = self.rest.split_to(end.unwrap_or(self.rest.len()));
            if end.is_some() && joined.is_empty() {
                return Ok(Some(part));
            }
            let size = joined.len() + part.len();
            let max_bytes = self.limits.message_bytes() * GATEWAY_JSON_FACTOR;
            if size > max_bytes {
                let unread = self
                    .body
                    .as_ref()
                    .map_or(0, |body| body.size_hint().lower());
                return Err(too_large(size as u64 + unread, max_bytes));
            }
            if (memory.as_mut()).is_some_and(|memory| !memory.grow(part.len() as u64)) {
                return Err(EtcdError::TooManyRequests(Limit::RequestMemory).into());
            }
            joined.extend_from_slice(&part);
            if end.is_some() {
                return Ok(Some(Joined::into_bytes(joined, memory)));
            }
            memory.iter_mut().for_each(Charge::note_waiting);
            if !self.receive().await? {
                if joined.is_empty() {
                    return Ok(None);
                }
                scanner.finish().map_err(Status::invalid_argument)?;
                return Ok(Some(Joined::into_bytes(joined, memory)));
            }
        }
    }

    /// Replaces `rest` with more of the body. Returns `false` at its end.
    async fn receive(&mut self) -> Result<bool, Status> {
        while let Some(body) = &mut self.body {
            match body.frame().await.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => {
                    self.rest = data;
                    return Ok(true);
                }
                Some(Ok(Err(_trailers))) => {}
                Some(Err(status)) => {
                    self.body = None;
                    return Err(status);
                }
                None => self.body = None,
            }
        }
        Ok(false)
    }

    /// Reads the body to its end, for a limited time. Most clients read the response only after
    /// they have sent the whole request, and would otherwise see a reset connection.
    pub(super) async fn discard_rest(mut self) {
        if self.body.as_ref().is_some_and(|body| !body.is_end_stream()) {
            let discard = async { while matches!(self.receive().await, Ok(true)) {} };
            let _ = tokio::time::timeout(Duration::from_millis(GATEWAY_DISCARD_MS), discard).await;
        }
    }
}

fn too_large(given: u64, max: usize) -> Status {
    Limit::RequestSize.record(None);
    Status::resource_exhausted(format!(
        "standby: the JSON request is {LARGER_THAN} max ({given} vs. {max}), which follows from \
         --max-request-bytes"
    ))
}

#[cfg(test)]
mod tests;
