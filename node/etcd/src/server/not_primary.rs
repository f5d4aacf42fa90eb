//! Asks clients to reconnect when they send primary-only requests to a follower.
//!
//! Such a connection dates from before a change of primary. Many client libraries would keep it,
//! and be rejected, forever. Closing it makes them connect through the Service again.

use std::time::Duration;

use http::Response;
use tokio::sync::Notify;
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;

use crate::error::EtcdError;
use crate::limits::RECONNECT_DELAY_MS;

/// Resolves a short time after the first rejection. The delay is needed because hosts may still
/// route the Service here, and each reconnect costs a handshake.
pub(super) async fn reconnect_delay(rejected: &Notify) {
    rejected.notified().await;
    sleep(Duration::from_millis(RECONNECT_DELAY_MS)).await;
}

/// Marks a response that rejects a primary-only request in a format other than gRPC.
#[derive(Clone, Copy)]
pub(crate) struct NotPrimary;

/// Whether the response rejects a primary-only request.
pub(super) fn is_not_primary(response: &Response<Body>) -> bool {
    // A successful response has its status in the trailers, not in the headers.
    let headers = response.headers();
    response.extensions().get::<NotPrimary>().is_some()
        || headers.contains_key(Status::GRPC_STATUS)
            && Status::from_header_map(headers).is_some_and(|status| is_refusal(&status))
}

/// Whether `status` rejects a primary-only request.
pub(crate) fn is_refusal(status: &Status) -> bool {
    let expected = EtcdError::NotSupportedForLearner;
    status.code() == expected.code() && status.message() == expected.to_string()
}
