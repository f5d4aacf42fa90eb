//! A client that asks a follower for what only a primary answers was led here before the primary changed:
//! its connection stands since. Many client libraries keep such a connection for ever, and are refused for
//! ever. So it is told to end, and the client asks the Service anew.
//!
//! Never decides what a follower answers.

use std::time::Duration;

use http::Response;
use tokio::sync::Notify;
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;

use crate::error::EtcdError;
use crate::limits::MISLED_AFTER_MS;

/// Returns when the client is to be told, some time after it was first refused: hosts may still lead here, and
/// every connection costs a handshake.
pub(super) async fn wait_after(refused: &Notify) {
    refused.notified().await;
    sleep(Duration::from_millis(MISLED_AFTER_MS)).await;
}

/// Whether this answer refuses what only a primary answers.
pub(super) fn is_misled(answer: &Response<Body>) -> bool {
    // A request that succeeds has its status behind the answer, not here.
    answer.headers().contains_key(Status::GRPC_STATUS)
        && Status::from_header_map(answer.headers()).is_some_and(|status| {
            let refusal = EtcdError::NotSupportedForLearner;
            status.code() == refusal.code() && status.message() == refusal.to_string()
        })
}
