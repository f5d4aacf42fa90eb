//! Decodes the requests of the Watch service, which encodes its own responses.

use std::sync::Arc;

use http::{Request, Response};
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::{Status, Streaming};

use crate::codec::SmallBuffers;
use crate::pb::etcdserverpb::WatchRequest;
use crate::services::watch::WatchService;

pub(super) async fn open(
    service: &Arc<WatchService>,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    if request.uri().path() != "/etcdserverpb.Watch/Watch" {
        return Err(Status::unimplemented(""));
    }
    let decoder = SmallBuffers::<(), WatchRequest>::default().decoder();
    let request = request.map(|body| Streaming::new_request(decoder, body, None, None));
    let body = service.watch(tonic::Request::from_http(request)).await?;
    Ok(super::messages::response(body))
}
