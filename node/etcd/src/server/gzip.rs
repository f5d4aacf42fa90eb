//! gzip for gRPC calls of any service. Requests are decompressed before they are dispatched, so the
//! size and memory limits count their real size.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use futures::stream;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use standby_core::texts::etcd::LARGER_THAN;
use standby_interface::Limit;
use tonic::Status;
use tonic::body::Body;

use super::messages::{self, Item, Messages};
use super::{Handler, MessageLimits};
use crate::codec::PREFIX_BYTES;
use crate::limits::{GZIP_INLINE_BYTES, GZIP_MIN_BYTES};
use crate::memory::Account;

const ENCODING: &str = "grpc-encoding";
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
const GZIP: &str = "gzip";

/// Whether the client compresses its messages.
pub(super) fn is_used(headers: &HeaderMap) -> bool {
    headers.get(ENCODING).is_some_and(|name| name == GZIP)
}

/// Handles a call that [`is_used`] with gzip. As in etcd, only such calls get compressed responses:
/// many clients accept gzip without being configured for it.
pub(super) async fn call(
    mut services: impl Handler,
    mut request: Request<Body>,
    limits: MessageLimits,
) -> Response<Body> {
    let headers = request.headers_mut();
    headers.remove(ENCODING);
    headers.remove(header::CONTENT_LENGTH);
    let accepted = headers.remove(ACCEPT_ENCODING);
    let accepts_gzip = accepted.is_some_and(|value| {
        value
            .to_str()
            .is_ok_and(|encodings| encodings.contains(GZIP))
    });
    let account = Arc::clone(limits.account(request.extensions()));
    let request = request.map(|body| decompressed(body, limits, account));
    let Ok(mut response) = services.call(request).await;
    let headers = response.headers_mut();
    if !accepts_gzip || headers.contains_key(Status::GRPC_STATUS) {
        return response;
    }
    headers.insert(ENCODING, HeaderValue::from_static(GZIP));
    response.map(compressed)
}

fn decompressed(body: Body, limits: MessageLimits, account: Arc<Account>) -> Body {
    let max_bytes = limits.message_bytes();
    let messages = Messages::of_client(body, limits, account);
    let frames = stream::try_unfold(messages, move |mut messages| async move {
        let message = match messages.next().await? {
            Some(Item::Message {
                is_compressed: true,
                bytes,
            }) => decompress(&bytes, max_bytes)?,
            Some(Item::Message { bytes, .. }) => unchanged(&bytes)?,
            Some(Item::Trailers(_)) | None => return Ok::<_, Status>(None),
        };
        Ok(Some((Frame::data(message), messages)))
    });
    Body::new(StreamBody::new(frames))
}

fn compressed(body: Body) -> Body {
    let frames = stream::try_unfold(Messages::new(body), |mut messages| async move {
        let frame = match messages.next().await? {
            Some(Item::Message { bytes, .. }) => Frame::data(match bytes.len() {
                ..GZIP_MIN_BYTES => unchanged(&bytes)?,
                GZIP_MIN_BYTES..GZIP_INLINE_BYTES => compress(&bytes)?,
                _ => {
                    let compressed = tokio::task::spawn_blocking(move || compress(&bytes)).await;
                    compressed.map_err(|error| Status::internal(error.to_string()))??
                }
            }),
            Some(Item::Trailers(trailers)) => Frame::trailers(trailers),
            None => return Ok::<_, Status>(None),
        };
        Ok(Some((frame, messages)))
    });
    Body::new(StreamBody::new(frames))
}

fn unchanged(message: &[u8]) -> Result<Bytes, Status> {
    messages::finish([&[0; PREFIX_BYTES], message].concat(), false)
}

fn compress(message: &[u8]) -> Result<Bytes, Status> {
    let mut encoder = GzEncoder::new(vec![0; PREFIX_BYTES], Compression::fast());
    encoder.write_all(message)?;
    messages::finish(encoder.finish()?, true)
}

fn decompress(message: &[u8], max_bytes: usize) -> Result<Bytes, Status> {
    let mut framed = vec![0; PREFIX_BYTES];
    let mut decoder = MultiGzDecoder::new(message).take(max_bytes as u64 + 1);
    let length = decoder.read_to_end(&mut framed).map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the message: {error}"))
    })?;
    if length > max_bytes {
        Limit::RequestSize.record(None);
        return Err(Status::resource_exhausted(format!(
            "grpc: received message after decompression {LARGER_THAN} max {max_bytes}"
        )));
    }
    messages::finish(framed, false)
}
