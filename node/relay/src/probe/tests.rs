use super::*;

fn probes() -> Probes {
    Probes::new(
        Arc::new(State::new(None, None, false)),
        CancellationToken::new(),
    )
}

#[test]
fn readiness_needs_a_node_only_on_request() {
    let get = |target| probes().respond(&format!("GET {target} HTTP/1.1"), Instant::now());
    assert_eq!(get("/readyz").0, "200 OK");
    let (status, body) = get("/readyz?nodes");
    assert_eq!(status, "503 Service Unavailable");
    assert_eq!(body, "--nodes does not resolve\n");
}

#[test]
fn liveness_ends_once_the_relaying_thread_has_stalled() {
    let probes = probes();
    let last = *probes.heartbeat.lock();
    let status_after = |silence| probes.respond("GET /livez HTTP/1.1", last + silence).0;
    assert_eq!(status_after(STALLED_AFTER / 2), OK);
    assert_eq!(status_after(STALLED_AFTER), UNAVAILABLE);
}
