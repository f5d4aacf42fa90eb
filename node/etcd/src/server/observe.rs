//! Serves the Election service's `Observe`. The generic encoder has one buffer for the life of a stream, so each
//! waiting observer would keep the memory of the largest leader that it was ever sent.

use futures::{StreamExt as _, stream};
use http::{HeaderMap, Request, Response};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::{Status, Streaming};

use super::messages;
use crate::codec::{PREFIX_BYTES, SmallBuffers};
use crate::pb::v3electionpb::election_server::Election as _;
use crate::pb::v3electionpb::{LeaderRequest, LeaderResponse};
use crate::services::queue::QueueService;

pub(super) async fn open(
    service: &QueueService,
    request: Request<Body>,
    request_bytes_max: usize,
) -> Result<Response<Body>, Status> {
    let (parts, body) = request.into_parts();
    let decoder = SmallBuffers::<(), LeaderRequest>::default().decoder();
    let mut requests = Streaming::new_request(decoder, body, None, Some(request_bytes_max));
    let message = requests.message().await?;
    let message = message.ok_or_else(|| Status::internal("Missing request message."))?;
    // At the end of the body, the call takes over the request's charge.
    requests.trailers().await?;
    drop(requests);
    let request = tonic::Request::from_http(Request::from_parts(parts, message));
    let (_, leaders, extensions) = service.observe(request).await?.into_parts();
    let frames = stream::unfold(Some(leaders), async |leaders| {
        let mut leaders = leaders?;
        let status = match leaders.next().await.map(|leader| encode(&leader?)) {
            Some(Ok(frame)) => return Some((Ok(frame), Some(leaders))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Some((added.map(|()| Frame::trailers(trailers)), None))
    });
    let mut response = messages::response(Body::new(StreamBody::new(frames)));
    *response.extensions_mut() = extensions;
    Ok(response)
}

fn encode(leader: &LeaderResponse) -> Result<Frame<bytes::Bytes>, Status> {
    let mut framed = Vec::with_capacity(PREFIX_BYTES + leader.encoded_len());
    framed.resize(PREFIX_BYTES, 0);
    leader.encode_raw(&mut framed);
    messages::finish(framed, false).map(Frame::data)
}
