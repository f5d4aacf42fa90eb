use standby_core::Epoch;
use standby_interface::Role;
use tokio::time::sleep;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_lost_primary_counts_as_alive_only_for_the_timeout() {
    let info = RoleInfo {
        role: Role::Follower,
        epoch: Epoch(1),
        primary: None,
        primary_alive: false,
    };
    let (role, (sender, steady)) = (watch::Sender::new(info.clone()), watch::channel(info));
    tokio::spawn(follow(role.subscribe(), sender));
    let almost_ms = NO_LEADER_TIMEOUT_MS - 10;
    for (alive, after_ms, expected) in [
        (false, 1, false),
        (true, 1, true),
        (false, almost_ms, true),
        (true, 1, true),
        (false, almost_ms, true),
        // A new epoch without a live primary does not restart the timeout.
        (false, 20, false),
        (true, 1, true),
    ] {
        role.send_modify(|info| (info.primary_alive, info.epoch) = (alive, info.epoch.next()));
        sleep(Duration::from_millis(after_ms)).await;
        assert_eq!(steady.borrow().primary_alive, expected);
        assert_eq!(steady.borrow().epoch, role.borrow().epoch);
    }
}
