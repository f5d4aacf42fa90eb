use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::ready;

use http_body_util::{BodyExt as _, StreamBody};
use prometheus::TextEncoder;

use super::*;

const PUT: &str = "/etcdserverpb.KV/Put";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Starts a call that `respond` answers, in a new registry.
fn call(
    path: &str,
    respond: fn() -> Response<Body>,
) -> (
    Registry,
    impl Future<Output = Result<Response<Body>, Infallible>> + use<>,
) {
    let registry = Registry::new();
    let service = tower::service_fn(move |_: Request<Body>| ready(Ok(respond())));
    let request = Request::post(path).body(Body::empty()).unwrap();
    let response = Measured::new(service, &registry).unwrap().call(request);
    (registry, response)
}

/// The samples that are not zero, without the histogram's buckets and sum, or the messages.
fn samples(registry: &Registry) -> Vec<String> {
    let text = TextEncoder::new().encode_to_string(&registry.gather());
    let is_shown = |line: &&str| {
        let hidden = ["#", "_bucket", "_sum", "_msg_"];
        !line.ends_with(" 0") && !hidden.iter().any(|part| line.contains(part))
    };
    let text = text.unwrap();
    text.lines().filter(is_shown).map(str::to_owned).collect()
}

/// The codes of the handled calls.
fn codes(registry: &Registry) -> Vec<String> {
    let samples = samples(registry).into_iter();
    samples
        .filter(|line| line.starts_with("grpc_server_handled_total"))
        .map(|line| line.split('"').nth(1).unwrap().to_owned())
        .collect()
}

/// One message, then the status `Unavailable`.
fn stream() -> Response<Body> {
    let mut trailers = HeaderMap::new();
    Status::unavailable("").add_header(&mut trailers).unwrap();
    let frames = [Frame::data(Bytes::from("event")), Frame::trailers(trailers)];
    let frames = futures::stream::iter(frames.map(Ok::<_, Status>));
    Response::new(Body::new(StreamBody::new(frames)))
}

#[tokio::test]
async fn a_unary_call_is_counted_and_timed() {
    let (registry, response) = call(PUT, Response::default);
    response.await.unwrap();
    let labels = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
    let expected = [
        format!("grpc_server_handled_total{{grpc_code=\"OK\",{labels}}} 1"),
        format!("grpc_server_handling_seconds_count{{{labels}}} 1"),
        format!("grpc_server_started_total{{{labels}}} 1"),
    ];
    assert_eq!(samples(&registry), expected);
}

#[tokio::test]
async fn a_failed_call_has_its_code() {
    for path in [PUT, WATCH] {
        let (registry, response) = call(path, || Status::resource_exhausted("").into_http());
        response.await.unwrap();
        assert_eq!(codes(&registry), ["ResourceExhausted"]);
    }
}

#[tokio::test]
async fn a_stream_is_open_until_its_trailers() {
    let (registry, response) = call(WATCH, stream);
    let mut body = response.await.unwrap().into_body();
    assert!(body.frame().await.unwrap().unwrap().is_data());
    assert!(codes(&registry).is_empty());
    assert!(body.frame().await.unwrap().unwrap().is_trailers());
    drop(body);
    assert_eq!(codes(&registry), ["Unavailable"]);
}

#[tokio::test]
async fn a_dropped_call_or_stream_is_canceled() {
    let (registry, response) = call(PUT, Response::default);
    drop(response);
    assert_eq!(codes(&registry), ["Canceled"]);
    let (registry, response) = call(WATCH, stream);
    drop(response.await);
    assert_eq!(codes(&registry), ["Canceled"]);
}

#[tokio::test]
async fn an_unknown_path_creates_no_series() {
    let (registry, response) = call("/etcdserverpb.KV/Other", Response::default);
    response.await.unwrap();
    assert!(samples(&registry).is_empty());
}

#[test]
fn every_method_of_the_served_services_is_listed_with_its_type() {
    let files = [
        include_str!("../../../proto/rpc.proto"),
        include_str!("../../../proto/lock.proto"),
        include_str!("../../../proto/election.proto"),
    ];
    let mut package = "";
    let mut service = "";
    let mut declared = BTreeSet::new();
    for line in files.into_iter().flat_map(str::lines) {
        let words: Vec<&str> = line.trim().split([' ', '(', ';']).collect();
        match words[..] {
            ["package", name, ..] => package = name,
            ["service", name, ..] => service = name,
            ["rpc", method, ..] => {
                let kind = [UNARY, SERVER_STREAM, BIDI_STREAM][line.matches("(stream ").count()];
                declared.insert((format!("/{package}.{service}/{method}"), kind));
            }
            _ => {}
        }
    }
    assert_eq!(declared, METHODS.iter().cloned().collect());
}

#[tokio::test]
async fn messages_are_counted_however_the_frames_divide_them() {
    let stream = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x07message";
    for frame_bytes in 1..=stream.len() {
        let frames = stream
            .chunks(frame_bytes)
            .map(|data| Ok::<_, Status>(Frame::data(Bytes::from(data))));
        let body = Body::new(StreamBody::new(futures::stream::iter(
            frames.collect::<Vec<_>>(),
        )));
        let counter = IntCounter::new("messages", "Messages.").unwrap();
        counted(body, counter.clone()).collect().await.unwrap();
        assert_eq!(counter.get(), 3);
    }
}
