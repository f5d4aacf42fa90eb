use super::*;
use crate::test_support::{Server, failure, key, serve, server};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

fn candidate() -> (Candidate, Server) {
    let (client, server) = server("operators");
    let candidate = Candidate {
        leases: Api::namespaced(client, "operators"),
        name: "standby-operator".into(),
        identity: "a".into(),
        host: Some("h1".into()),
        times: LeaseTimes::default(),
        clock: Clock::start(),
        leadership: Arc::default(),
        readiness: Arc::new(Readiness::default()),
    };
    (candidate, server)
}

fn stored(holder: &str, version: &str) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "standby-operator", "namespace": "operators",
            "resourceVersion": version},
        "spec": {"holderIdentity": holder, "leaseTransitions": 4}
    })
}

fn on_host(host: &str) -> Holder {
    Holder {
        host: host.into(),
        renew_every: LeaseTimes::default().renew_every,
    }
}

/// Answers every read with a lease that `b` holds and `annotated_by` described, and reports a lost
/// primary on that host after `lost_after_ms`. Returns the time until the candidate writes.
async fn takeover_ms(annotated_by: &str, lost_after_ms: u64) -> u64 {
    let (candidate, mut server) = candidate();
    let clock = candidate.clock;
    let leadership = candidate.leadership.clone();
    let mut lease = stored("b", "7");
    let annotation = on_host("h2").annotation(annotated_by);
    lease["metadata"]["annotations"] = json!({ANNOTATION_HOLDER: annotation});
    let started = clock.now();
    tokio::spawn(candidate.run(CancellationToken::new()));
    tokio::spawn(async move {
        tokio::time::sleep(ms(lost_after_ms)).await;
        leadership.set_silent_host(&key(), Some("h2".into()));
    });
    while serve(&mut server, 200, lease.clone()).await.0 == Method::GET {}
    clock.now().since(started).as_millis()
}

#[tokio::test(start_paused = true)]
async fn follower_takes_over_as_soon_as_the_host_is_silent_and_a_renewal_is_overdue() {
    assert_eq!(takeover_ms("b", 1_050).await, 1_200);
    assert_eq!(takeover_ms("b", 1_300).await, 1_300);
}

#[tokio::test(start_paused = true)]
async fn follower_waits_out_the_lease_of_a_leader_that_kept_its_predecessors_annotation() {
    assert_eq!(takeover_ms("c", 1_050).await, 3_000);
}

#[tokio::test]
async fn acquires_a_released_lease_with_compare_and_swap() {
    let (candidate, mut server) = candidate();
    let mut roles = candidate.leadership.roles();
    let stop = CancellationToken::new();
    let run = tokio::spawn(candidate.run(stop.clone()));
    let (method, _) = serve(&mut server, 200, stored("", "7")).await;
    assert_eq!(method, Method::GET);
    let (method, written) = serve(&mut server, 200, stored("a", "8")).await;
    assert_eq!(method, Method::PUT);
    assert_eq!(written["metadata"]["resourceVersion"], "7");
    assert_eq!(written["spec"]["holderIdentity"], "a");
    assert_eq!(written["spec"]["leaseTransitions"], 5);
    let annotation = &written["metadata"]["annotations"][ANNOTATION_HOLDER];
    assert_eq!(*annotation, on_host("h1").annotation("a"));
    roles
        .wait_for(|role| *role == Role::Leader)
        .await
        .expect("acquires the lease");
    stop.cancel();
    let (_, released) = serve(&mut server, 200, stored("", "9")).await;
    assert_eq!(released["spec"]["holderIdentity"], "");
    assert_eq!(released["metadata"]["resourceVersion"], "8");
    assert_eq!(run.await.expect("task finishes"), ElectionEnd::Stopped);
}

#[tokio::test(start_paused = true)]
async fn leader_is_suspended_at_the_renew_deadline_and_reports_why() {
    let (candidate, mut server) = candidate();
    let times = candidate.times;
    let clock = candidate.clock;
    let readiness = candidate.readiness.clone();
    let leadership = candidate.leadership.clone();
    tokio::spawn(candidate.run(CancellationToken::new()));
    serve(&mut server, 200, stored("", "7")).await;
    serve(&mut server, 200, stored("a", "8")).await;
    let took = clock.now();
    serve(&mut server, 500, failure(500, "InternalError")).await;
    let _unanswered = server.next_request().await.expect("a retry");
    let why = readiness.missing().join("\n");
    assert!(why.starts_with("election: write the lease: "), "{why}");
    leadership.suspended().await;
    let after = clock.now().since(took);
    let late = Micros::from_millis(10);
    assert!(
        after >= times.renew_deadline && after < times.renew_deadline.plus(late),
        "{after:?}"
    );
    let why = readiness.missing().join("\n");
    assert!(why.contains("suspended"), "{why}");
}

/// Runs a leader until it is suspended, and returns it with the server that has ignored it.
async fn suspended_leader() -> (JoinHandle<ElectionEnd>, Arc<Leadership>, Server) {
    let (candidate, mut server) = candidate();
    let leadership = candidate.leadership.clone();
    let run = tokio::spawn(candidate.run(CancellationToken::new()));
    serve(&mut server, 200, stored("", "7")).await;
    serve(&mut server, 200, stored("a", "8")).await;
    let mut unanswered = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = leadership.suspended() => return (run, leadership.clone(), server),
            request = server.next_request() => unanswered.push(request),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn suspended_leader_resumes_within_its_term() {
    let (run, leadership, mut server) = suspended_leader().await;
    serve(&mut server, 200, stored("a", "8")).await;
    assert_eq!(leadership.role(), Role::Suspended);
    let (_, written) = serve(&mut server, 200, stored("a", "9")).await;
    assert_eq!(written["metadata"]["resourceVersion"], "8");
    let mut roles = leadership.roles();
    let resumed = roles.wait_for(|role| *role == Role::Leader).await;
    assert!(resumed.is_ok() && !run.is_finished());
}

#[tokio::test(start_paused = true)]
async fn suspended_leader_ends_its_term_once_another_has_led() {
    let (run, _, mut server) = suspended_leader().await;
    serve(&mut server, 200, stored("b", "9")).await;
    assert_eq!(run.await.expect("task finishes"), ElectionEnd::Lost);
}

#[tokio::test(start_paused = true)]
async fn suspended_leader_ends_its_term_if_the_api_stays_away() {
    let (run, _, _server) = suspended_leader().await;
    assert_eq!(run.await.expect("task finishes"), ElectionEnd::Lost);
}

#[tokio::test(start_paused = true)]
async fn leader_survives_one_unanswered_renewal() {
    let (candidate, mut server) = candidate();
    let stop = CancellationToken::new();
    let run = tokio::spawn(candidate.run(stop.clone()));
    serve(&mut server, 200, stored("", "7")).await;
    serve(&mut server, 200, stored("a", "8")).await;
    let _unanswered = server.next_request().await.expect("a renewal");
    serve(&mut server, 200, stored("a", "9")).await;
    let (_, next) = serve(&mut server, 200, stored("a", "10")).await;
    assert_eq!(next["metadata"]["resourceVersion"], "9");
    stop.cancel();
    serve(&mut server, 200, stored("", "11")).await;
    assert_eq!(run.await.expect("task finishes"), ElectionEnd::Stopped);
}

#[tokio::test(start_paused = true)]
async fn leader_survives_a_second_of_failed_renewals() {
    let (candidate, mut server) = candidate();
    let clock = candidate.clock;
    let stop = CancellationToken::new();
    let run = tokio::spawn(candidate.run(stop.clone()));
    serve(&mut server, 200, stored("", "7")).await;
    serve(&mut server, 200, stored("a", "8")).await;
    serve(&mut server, 500, failure(500, "InternalError")).await;
    let started = clock.now();
    while clock.now().since(started) < Micros::from_millis(1_000) {
        serve(&mut server, 500, failure(500, "InternalError")).await;
    }
    serve(&mut server, 200, stored("a", "9")).await;
    stop.cancel();
    serve(&mut server, 200, stored("", "10")).await;
    assert_eq!(run.await.expect("task finishes"), ElectionEnd::Stopped);
}

#[tokio::test(start_paused = true)]
async fn candidate_requests_a_longer_lease_after_a_write_timeout() {
    let (candidate, mut server) = candidate();
    tokio::spawn(candidate.run(CancellationToken::new()));
    serve(&mut server, 200, stored("", "7")).await;
    let mut unanswered = Vec::new();
    for _ in 0..crate::limits::API_ATTEMPTS_MAX {
        unanswered.push(server.next_request().await.expect("a write"));
    }
    serve(&mut server, 200, stored("", "7")).await;
    let (_, longer) = serve(&mut server, 200, stored("a", "8")).await;
    assert_eq!(longer["spec"]["leaseDurationSeconds"], 6);
}

#[tokio::test]
async fn leader_steps_down_when_another_replica_holds_the_lease() {
    let (mut candidate, mut server) = candidate();
    candidate.times.renew_every = Micros::from_millis(1);
    let run = tokio::spawn(candidate.run(CancellationToken::new()));
    serve(&mut server, 200, stored("", "7")).await;
    serve(&mut server, 200, stored("a", "8")).await;
    serve(&mut server, 409, failure(409, "Conflict")).await;
    serve(&mut server, 200, stored("b", "9")).await;
    assert_eq!(run.await.expect("task finishes"), ElectionEnd::Lost);
}
