use http_body_util::StreamBody;

use super::*;
use crate::memory::Memory;
use crate::services::node::RequestLimits;

#[tokio::test]
async fn a_value_is_charged_for_as_long_as_it_is_kept() {
    let memory = Memory::new(Some(128 << 20));
    let limits = MessageLimits::new(RequestLimits::default(), memory.clone());
    let parts = ["\"".to_owned(), "A".repeat(1 << 20), "\"".to_owned()];
    let frames = parts.map(|part| Ok::<_, Status>(Frame::data(Bytes::from(part))));
    let body = Body::new(StreamBody::new(futures::stream::iter(frames)));
    let mut documents = Documents::new(body, limits, &http::Extensions::new());
    let value = documents.next().await.unwrap().unwrap();
    assert!(memory.client_bytes() >= value.len() as u64);
    drop(value);
    assert_eq!(memory.client_bytes(), 0);
}
