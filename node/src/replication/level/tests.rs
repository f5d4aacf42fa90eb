use standby_core::Index;
use tokio::sync::mpsc::unbounded_channel;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_cluster_node_reports_the_level_only_while_the_call_waits() {
    let (shared, (driver, mut inbox)) = (Shared::new(Index(0)), unbounded_channel());
    let (result, ()) = tokio::join!(require(&shared, &driver, 2), async {
        let sent = inbox.recv().await;
        assert!(matches!(
            sent,
            Some(Command::Notification(Notification::ReportNow))
        ));
        assert_eq!(shared.wanted_level(), 2);
    });
    assert!(result.unwrap_err().to_string().contains("format level 2"));
    assert_eq!(shared.wanted_level(), 0);
}

#[tokio::test]
async fn a_standalone_node_raises_the_level_by_itself() {
    let (mut shared, (driver, mut inbox)) = (Shared::new(Index(0)), unbounded_channel());
    shared.setup.standalone = true;
    let (result, ()) = tokio::join!(require(&shared, &driver, 2), async {
        let sent = inbox.recv().await;
        assert!(matches!(
            sent,
            Some(Command::Notification(Notification::RaiseLevel(2)))
        ));
        shared.set_level(2);
    });
    assert_eq!(result, Ok(()));
}
