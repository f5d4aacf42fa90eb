use super::*;

#[tokio::test]
async fn failed_server_is_reported() {
    let (watch, mut first) = PortWatch::until(CancellationToken::new());
    let taken = async { Err::<(), _>("no such metric") };
    watch.clone().port("--client-listen", taken).await;
    let gone = async { Ok::<_, String>(()) };
    watch.port("--probe-listen", gone).await;
    let error = first
        .recv()
        .await
        .expect("the failure is reported")
        .to_string();
    assert!(error.contains("--client-listen") && error.contains("no such metric"));
}

#[tokio::test]
async fn server_stopped_by_shutdown_is_not_reported() {
    let shutdown = CancellationToken::new();
    let (watch, mut first) = PortWatch::until(shutdown.clone());
    shutdown.cancel();
    let gone = async { Ok::<_, String>(()) };
    watch.port("--client-listen", gone).await;
    assert!(first.recv().await.is_none(), "no failure is reported");
}
