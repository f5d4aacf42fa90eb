//! A gRPC channel that makes its calls through the JSON gateway. It converts with prost-reflect's
//! own JSON mapping, which shares no code with the gateway's.

use std::sync::LazyLock;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::{StreamExt as _, stream};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use serde_json::Value;
use tonic::body::Body;
use tonic::transport::Error;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use tower::util::BoxCloneService;

use crate::support::json;

/// A connection to a server, by either transport.
pub type Channel = BoxCloneService<Request<Body>, Response<Body>, Error>;

/// How a client reaches its server.
#[derive(Clone, Copy, Debug)]
pub enum Transport {
    Grpc,
    Json,
}

const PREFIX_BYTES: usize = 5;

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(standby_etcd::pb::DESCRIPTORS).expect("valid descriptors")
});

/// Connects to `url`. Calls that the gateway lacks always use gRPC.
pub async fn connect(url: &str, transport: Transport) -> Channel {
    let endpoint = tonic::transport::Channel::from_shared(url.to_owned()).expect("valid URL");
    let grpc = endpoint.connect().await.expect("connect to the server");
    let url = url.to_owned();
    Channel::new(tower::service_fn(move |request: Request<Body>| {
        let url = url.clone();
        let grpc = grpc.clone();
        async move {
            match (transport, gateway_path(request.uri().path())) {
                (Transport::Json, Some(path)) => Ok(call(&url, &path, request).await),
                _ => grpc.oneshot(request).await,
            }
        }
    }))
}

fn gateway_path(grpc_path: &str) -> Option<String> {
    let (_, method) = grpc_path.rsplit_once('/')?;
    match method
        .to_lowercase()
        .replacen("lease", "lease/", 1)
        .as_str()
    {
        "rangestream" => None,
        "compact" => Some("/v3/kv/compaction".to_owned()),
        name if name == "watch" || name.starts_with("lease/") => Some(format!("/v3/{name}")),
        name => Some(format!("/v3/kv/{name}")),
    }
}

async fn call(url: &str, path: &str, request: Request<Body>) -> Response<Body> {
    let names = request.uri().path()[1..].split_once('/');
    let (service, name) = names.expect("a gRPC path");
    let service = POOL.get_service_by_name(service).expect("a known service");
    let method = service.methods().find(|method| method.name() == name);
    let method = method.expect("a known method");
    let input = method.input();
    let output = method.output();
    // tonic puts only whole messages in a frame.
    let body = request
        .into_body()
        .map_frame(move |frame| frame.map_data(|data| to_json(&input, data)));
    let response = json::send(url, json::request(path, "").map(|_| Body::new(body))).await;
    let values = if method.is_server_streaming() {
        let lines = stream::unfold(response.into_body(), |mut body| async move {
            let mut line = json::next_line(&mut body).await?;
            let result = line.get_mut("result").map(Value::take);
            Some((result.ok_or_else(|| line["error"].take()), body))
        });
        lines.boxed()
    } else {
        let (status, value) = json::read(response).await;
        stream::iter([if status == 200 { Ok(value) } else { Err(value) }]).boxed()
    };
    let frames = values.map(move |value| match value {
        Ok(value) => Frame::data(from_json(&output, value)),
        Err(error) => {
            let code = error["code"]
                .as_i64()
                .and_then(|code| i32::try_from(code).ok());
            let text = error["message"].as_str().expect("an error has a message");
            trailers(&Status::new(
                Code::from(code.expect("an error has a code")),
                text,
            ))
        }
    });
    let frames = frames.chain(stream::iter([trailers(&Status::ok(""))]));
    Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))))
}

fn to_json(message: &MessageDescriptor, mut data: Bytes) -> Bytes {
    let mut json = Vec::new();
    while !data.is_empty() {
        let length = data.split_to(PREFIX_BYTES).split_off(1).get_u32();
        let decoded = DynamicMessage::decode(message.clone(), data.split_to(length as usize));
        serde_json::to_writer(&mut json, &decoded.expect("a valid message")).expect("valid JSON");
    }
    json.into()
}

fn from_json(message: &MessageDescriptor, value: Value) -> Bytes {
    let message = DynamicMessage::deserialize(message.clone(), value);
    let bytes = message.expect("the JSON fits its message").encode_to_vec();
    let mut framed = BytesMut::from(&[0][..]);
    framed.put_u32(u32::try_from(bytes.len()).expect("a small message"));
    framed.put_slice(&bytes);
    framed.freeze()
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut headers = HeaderMap::new();
    status.add_header(&mut headers).expect("a valid status");
    Frame::trailers(headers)
}
