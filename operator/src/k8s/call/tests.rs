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

#[test]
fn a_raised_timeout_doubles_the_attempts_of_hedged_calls_that_use_it() {
    let usual = limits::API_ATTEMPTS_MAX;
    for (policy, expected) in [
        (FAILOVER, [usual, 2 * usual]),
        (BACKGROUND, [1, 1]),
        (CallPolicy::election(2_000), [usual, usual]),
    ] {
        let timeouts = [policy.timeout_ms, 2 * policy.timeout_ms].map(Micros::from_millis);
        assert_eq!(
            timeouts.map(|timeout| policy.attempts_within(timeout)),
            expected,
            "{policy:?}"
        );
    }
}
