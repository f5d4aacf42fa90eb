use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::Method;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::PostParams;
use serde_json::json;

use super::*;
use crate::test_support::{failure, mock_client};

#[tokio::test(start_paused = true)]
async fn a_conflict_is_settled_by_a_read_and_does_not_wait_for_a_dead_api_server() {
    let lease =
        |holder| json!({"metadata": {"name": "leader"}, "spec": {"holderIdentity": holder}});
    for (stored_holder, expected) in [("us", Ok(())), ("other", Err(true))] {
        let is_first = Arc::new(AtomicBool::new(true));
        let client = mock_client(move |method, _, _| match *method {
            Method::GET => Some((200, lease(stored_holder))),
            _ if is_first.swap(false, Ordering::Relaxed) => None,
            _ => Some((409, failure(409, "Conflict"))),
        });
        let leases: Api<Lease> = Api::default_namespaced(client);
        let wanted = serde_json::from_value(lease("us")).unwrap();
        let params = PostParams::default();
        let replace = || leases.replace("leader", &params, &wanted);
        let start = Instant::now();
        let result = write_hedged(
            CallPolicy::election(2_000),
            "write",
            &leases,
            &wanted,
            replace,
        )
        .await;
        assert_eq!(
            result.map(drop).map_err(|error| error.is_conflict()),
            expected
        );
        assert_eq!(start.elapsed(), ms(2_000) / limits::API_ATTEMPTS_MAX);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_succeeds_within_a_second_of_the_return_of_an_api_that_swallowed_writes() {
    TIMEOUT
        .lock()
        .on_timeout(Micros::from_millis(API_TIMEOUT_MS), CLOCK.now());
    let returns_at = Instant::now() + ms(5_100);
    let write = || async {
        if Instant::now() < returns_at {
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    call_hedged(FAILOVER, "write", write).await.unwrap();
    assert!(returns_at.elapsed() < ms(1_000));
}

#[tokio::test]
async fn a_server_error_leaves_the_outcome_of_a_write_unknown() {
    for (code, message, is_rejection) in [
        (403, "exceeded quota", true),
        (500, "failed calling webhook", true),
        (500, "etcdserver: request timed out", false),
        (
            504,
            "Timeout: request did not complete within the allotted timeout",
            false,
        ),
    ] {
        let mut status = failure(code, "Any");
        status["message"] = message.into();
        let client = mock_client(move |_, _, _| Some((code, status.clone())));
        let leases: Api<Lease> = Api::default_namespaced(client);
        let create = async {
            leases
                .create(&PostParams::default(), &Lease::default())
                .await
        };
        let error = call_api(CallPolicy::election(60_000), "write", create)
            .await
            .unwrap_err();
        assert_eq!(error.is_rejection(), is_rejection, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_throttled_attempt_does_not_end_one_that_is_being_served() {
    let is_first = AtomicBool::new(true);
    let write = || async {
        if !is_first.swap(false, Ordering::Relaxed) {
            let status = serde_json::from_value(failure(429, "TooManyRequests")).unwrap();
            return Err(kube::Error::Api(status));
        }
        tokio::time::sleep(ms(1_200)).await;
        Ok(())
    };
    call_hedged(CallPolicy::election(2_000), "write", write)
        .await
        .unwrap();
}

#[test]
fn a_refusal_is_described_without_a_debug_dump() {
    let status = kube::core::Status::failure("leases \"a\" already exists", "AlreadyExists");
    let error = ApiError::Kube {
        what: "create the lease".into(),
        source: Box::new(kube::Error::Api(status.with_code(409).boxed())),
    };
    let expected = "create the lease: leases \"a\" already exists: AlreadyExists";
    assert_eq!(error.to_string(), expected);
}
