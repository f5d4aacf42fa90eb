use super::*;

/// Polls the request once, and returns whether it is still pending.
async fn is_pending<T>(request: &mut (impl Future<Output = T> + Unpin)) -> bool {
    futures::poll!(request).is_pending()
}

#[tokio::test(start_paused = true)]
async fn requests_over_the_hold_limit_are_handled_locally() {
    let proxy = SwitchoverProxy::default();
    proxy.hold();
    let mut held = Vec::new();
    for _ in 0..REQUESTS_HELD_MAX {
        let mut request = Box::pin(proxy.await_destination());
        assert!(is_pending(&mut request).await);
        held.push(request);
    }
    let mut more = Box::pin(proxy.await_destination());
    assert!(
        !is_pending(&mut more).await,
        "a request over the limit is not held"
    );
    // A freed slot can be reused.
    held.pop();
    let mut next = Box::pin(proxy.await_destination());
    assert!(is_pending(&mut next).await);
    proxy.stop();
    assert!(next.await.is_none());
    for request in held {
        assert!(request.await.is_none(), "held requests are handled locally");
    }
}

#[tokio::test(start_paused = true)]
async fn held_request_is_handled_locally_after_the_timeout() {
    let proxy = SwitchoverProxy::default();
    proxy.hold();
    let start = tokio::time::Instant::now();
    assert!(proxy.await_destination().await.is_none());
    let waited = start.elapsed().as_millis();
    assert!((u128::from(REQUESTS_HELD_MS)..u128::from(2 * REQUESTS_HELD_MS)).contains(&waited));
}
