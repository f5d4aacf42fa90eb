//! Counts the gRPC messages of a stream.

use http_body_util::BodyExt as _;
use prometheus::IntCounter;
use tonic::body::Body;

use crate::codec::MessageCursor;

/// Adds each message of `body` to `counter` as it passes.
pub(super) fn counted(body: Body, counter: IntCounter) -> Body {
    let mut cursor = MessageCursor::default();
    Body::new(body.map_frame(move |frame| {
        if let Some(data) = frame.data_ref() {
            counter.inc_by(cursor.advance(data));
        }
        frame
    }))
}
