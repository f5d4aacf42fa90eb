use futures::FutureExt as _;
use standby_core::Epoch;

use super::*;
use crate::limits::HA_REBALANCE_AFTER_MS;

fn standby(synchronous: bool) -> Vec<MemberInfo> {
    vec![MemberInfo {
        name: "db-2".to_owned(),
        primary: false,
        synchronous,
        peer_url: String::new(),
        client_url: String::new(),
        ha_url: "https://10.0.0.2:2384".to_owned(),
    }]
}

#[test]
fn only_clients_of_a_shared_address_must_move() {
    for (authority, expected) in [
        (Some("db-ha.prod.svc:2379"), true),
        (Some("db-20:2379"), true),
        (Some("db-2.db-nodes:2384"), false),
        (Some("10.0.0.2:2384"), false),
        (None, false),
    ] {
        let (rebalance, asked) = watch::channel(Vec::new());
        rebalance.send_replace(standby(true));
        let route = authority.map(Route::parse);
        let moves = must_move(asked, || route.as_ref()).now_or_never().is_some();
        assert_eq!(moves, expected, "{authority:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_primary_with_a_standby_rebalances_once_per_stable_view() {
    for (role, has_standby, expected) in [
        (Role::Primary, true, true),
        (Role::Primary, false, false),
        (Role::Follower, true, false),
    ] {
        let role = watch::Sender::new(RoleInfo {
            role,
            epoch: Epoch(1),
            primary: None,
            primary_alive: true,
        });
        let (rebalance, mut asked) = watch::channel(Vec::new());
        let members = move || standby(has_standby);
        let stable_for = Duration::from_millis(HA_REBALANCE_AFTER_MS);
        tokio::spawn(rebalance_when_stable(
            role.subscribe(),
            stable_for,
            members,
            rebalance,
        ));
        let mut is_asked_within = async |ms| {
            let limit = Duration::from_millis(ms);
            timeout(limit, asked.changed()).await.is_ok()
        };
        for _ in 0..2 {
            assert!(!is_asked_within(HA_REBALANCE_AFTER_MS - 10).await);
            role.send_modify(|info| info.epoch = info.epoch.next());
        }
        assert_eq!(is_asked_within(HA_REBALANCE_AFTER_MS + 10).await, expected);
        assert!(!is_asked_within(10 * HA_REBALANCE_AFTER_MS).await);
    }
}
