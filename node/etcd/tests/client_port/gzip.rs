//! gRPC calls with gzip.

use tonic::codec::CompressionEncoding::Gzip;

use super::*;

fn filled(bytes: usize) -> PutRequest {
    PutRequest {
        value: vec![b'x'; bytes].into(),
        ..put("a")
    }
}

#[tokio::test]
async fn compressed_calls_get_compressed_responses() {
    let server = LocalServer::start().await;
    let channel = connect(&server).await;
    let accepting = KvClient::new(channel.clone()).accept_compressed(Gzip);
    let mut kv = accepting.clone().send_compressed(Gzip);
    let create = RequestUnion::CreateRequest(WatchCreateRequest {
        key: "a".into(),
        ..WatchCreateRequest::default()
    });
    let requests = tokio_stream::once(WatchRequest {
        request_union: Some(create),
    });
    let watch = WatchClient::new(channel).accept_compressed(Gzip);
    let mut watch = watch.send_compressed(Gzip);
    let mut events = watch.watch(requests).await.unwrap().into_inner();
    assert!(events.message().await.unwrap().unwrap().created);
    let range = RangeRequest {
        key: "a".into(),
        ..RangeRequest::default()
    };
    for bytes in [1, 10_000, 1_000_000] {
        kv.put(filled(bytes)).await.unwrap();
        let response = kv.range(range.clone()).await.unwrap();
        assert_eq!(response.metadata().get("grpc-encoding").unwrap(), "gzip");
        assert_eq!(response.into_inner().kvs[0].value, filled(bytes).value);
        let event = events.message().await.unwrap().unwrap().events.remove(0);
        assert_eq!(event.kv.unwrap().value.len(), bytes);
    }
    let response = accepting.clone().range(range).await.unwrap();
    assert!(response.metadata().get("grpc-encoding").is_none());
}

#[tokio::test]
async fn size_limits_apply_to_the_decompressed_message() {
    let server = LocalServer::start().await;
    let mut kv = KvClient::new(connect(&server).await).send_compressed(Gzip);
    let status = kv.put(filled(1_600_000)).await.unwrap_err();
    assert_eq!(status.message(), "etcdserver: request is too large");
    let status = kv.put(filled(8 << 20)).await.unwrap_err();
    let text = "grpc: received message after decompression larger than max 2097152";
    assert_eq!(
        (status.code(), status.message()),
        (Code::ResourceExhausted, text)
    );
}
