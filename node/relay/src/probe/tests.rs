use super::*;

fn probes() -> Probes {
    Probes::new(
        Arc::new(State::new(None, None, false)),
        CancellationToken::new(),
    )
}

#[test]
fn readiness_needs_a_node_only_on_request() {
    let get = |target| probes().respond(&Uri::from_static(target), Instant::now());
    assert_eq!(get("/readyz").0, OK);
    let (status, body) = get("/readyz?nodes");
    assert_eq!(status, UNAVAILABLE);
    assert_eq!(body, "--nodes does not resolve\n");
}

#[test]
fn liveness_ends_once_the_relaying_thread_has_stalled() {
    let probes = probes();
    let last = *probes.heartbeat.lock();
    let target = Uri::from_static("/livez");
    let status_after = |silence| probes.respond(&target, last + silence).0;
    assert_eq!(status_after(STALLED_AFTER / 2), OK);
    assert_eq!(status_after(STALLED_AFTER), UNAVAILABLE);
}
