use super::*;

#[test]
fn readiness_needs_a_node_only_on_request() {
    let get = |target| {
        respond(
            &format!("GET {target} HTTP/1.1"),
            &State::new(None, None),
            false,
        )
    };
    assert_eq!(get("/readyz").0, "200 OK");
    let (status, body) = get("/readyz?nodes");
    assert_eq!(status, "503 Service Unavailable");
    assert_eq!(body, "--nodes does not resolve\n");
}
