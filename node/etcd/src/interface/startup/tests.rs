use standby_core::Epoch;
use tokio::time::{Instant, sleep};

use super::*;

fn unassigned() -> watch::Sender<RoleInfo> {
    watch::Sender::new(RoleInfo {
        role: Role::Unassigned,
        epoch: Epoch(0),
        primary: None,
        primary_alive: false,
    })
}

#[tokio::test(start_paused = true)]
async fn clients_are_accepted_once_the_node_is_primary_and_has_applied_its_log() {
    let role = unassigned();
    let started = Instant::now();
    let delay = Duration::from_millis(300);
    let ready = tokio::spawn(await_ready(role.subscribe(), async move {
        sleep(delay).await;
    }));
    sleep(delay).await;
    assert!(!ready.is_finished());
    role.send_modify(|info| info.role = Role::Primary);
    ready.await.expect("no panic");
    assert_eq!(started.elapsed(), 2 * delay);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_does_not_become_primary_accepts_clients_after_the_limit() {
    let role = unassigned();
    let started = Instant::now();
    await_ready(role.subscribe(), async {}).await;
    assert_eq!(
        started.elapsed(),
        Duration::from_millis(STANDALONE_READY_MS)
    );
}
