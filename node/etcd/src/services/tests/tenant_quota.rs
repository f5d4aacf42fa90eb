//! The tenants' quota. Time is simulated, so a write takes any only if it is slowed.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::auth::with;
use super::*;
use crate::auth::ROOT;
use crate::auth::tests::{add_user, machine, permit, run_as, setup};
use crate::command;
use crate::memory::{MEMORY_CALL_BYTES, Pressure, Purpose};
use crate::pb::authpb::permission::Type;
use crate::pb::commandpb::auth_change::Change;
use crate::pb::etcdserverpb::AuthUserGrantRoleRequest;
use crate::services::validate::put_cost;

const QUOTA: u64 = 1 << 20;
const LARGE_STORE: u64 = 1 << 30;
const RETENTION: Duration = Duration::from_mins(5);

fn sized(key: &str, value_bytes: usize) -> PutRequest {
    put(key, &"v".repeat(value_bytes))
}

/// A state with 32 MiB for keys.
fn small_machine() -> Machine {
    let mut state = Machine::within(128 << 20);
    for change in setup() {
        state.run(command::auth(change));
    }
    state
}

impl Fixture {
    /// The users `a` and `b` each have a prefix of that name, and share `shared/`.
    fn with_tenants(mut state: Machine, tenant_bytes: u64, store_bytes: u64) -> Self {
        let (user, role) = ("b".to_owned(), "b".to_owned());
        for change in [
            add_user("b"),
            Change::AddRole("b".to_owned()),
            Change::GrantRole(AuthUserGrantRoleRequest { user, role }),
            permit("b", Type::Readwrite, "b/", "b0"),
            permit("a", Type::Readwrite, "shared/", "shared0"),
            permit("b", Type::Readwrite, "shared/", "shared0"),
        ] {
            run_as(&mut state, ROOT, command::auth(change));
        }
        state.state.count_tenants().unwrap();
        Self::on(state, None).peer(tenant_bytes, store_bytes)
    }

    /// Another node with the same state, which decides for its own clients.
    fn peer(&self, tenant_bytes: u64, store_bytes: u64) -> Self {
        let parts = NodeParts {
            replication: Arc::<FakeReplication>::clone(&self.replication),
            view: self.node.view().clone(),
            quota_backend_bytes: Some(store_bytes),
            clock: Arc::<ManualClock>::clone(&self.clock),
        };
        let limits = RequestLimits {
            tenant_quota_bytes: Some(tenant_bytes),
            retention: RETENTION,
            ..RequestLimits::default()
        };
        Self {
            replication: Arc::clone(&self.replication),
            clock: Arc::clone(&self.clock),
            node: Node::new(parts, limits, &AuthOptions::default()),
        }
    }

    /// Returns how long the put waited.
    async fn put_as(&self, user: &str, key: &str, value_bytes: usize) -> Result<Duration, Status> {
        let began = Instant::now();
        self.kv()
            .put(with(&self.token_of(user), sized(key, value_bytes)))
            .await?;
        Ok(began.elapsed())
    }

    /// Creates keys as `a` until one is refused, and returns their number and the error's text.
    async fn fill(&self, prefix: &str, value_bytes: usize) -> (u32, String) {
        for n in 0..10_000 {
            if let Err(status) = self.put_as("a", &format!("{prefix}{n}"), value_bytes).await {
                assert_eq!(status.code(), Code::ResourceExhausted);
                return (n, status.message().to_owned());
            }
        }
        panic!("the tenant was never refused");
    }

    async fn delete_as_a(&self, key: &str, range_end: &str) {
        let request = with(&self.token_of("a"), delete(key, range_end));
        self.kv().delete_range(request).await.unwrap();
    }

    async fn compact_to(&self, revision: i64) {
        self.node.compact(revision).await.unwrap();
        self.kv().sweep().await.unwrap();
    }

    fn percent(&self) -> u64 {
        let (used, quota) = self.node.tenant_figures("a").unwrap();
        used * 100 / quota
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_tenant_cannot_grow() {
    let f = Fixture::with_tenants(machine(), QUOTA, LARGE_STORE);
    assert!(!f.node.has_full_tenant());
    let (_, text) = f.fill("a/", 5_000).await;
    assert!(f.node.has_full_tenant());
    let (used, _) = f.node.tenant_figures("a").unwrap();
    let expected = format!(
        "database space exceeded: the user \"a\" uses {used} bytes of its quota of {QUOTA}"
    );
    assert!(text.contains(&expected), "{text}");
    assert_eq!(f.percent(), 100);
    let otherwise = |request| TxnRequest {
        failure: vec![op(request)],
        ..TxnRequest::default()
    };
    for growth in [sized("a/new", 0), sized("a/0", 10_000)] {
        let nested = otherwise(Op::RequestTxn(otherwise(Op::RequestPut(growth))));
        let refused = f.kv().txn(with(&f.token_of("a"), nested)).await;
        assert_eq!(rejection(refused).1, text);
    }
    assert_eq!(f.node.alarms(), []);
    assert_eq!(f.node.tenant_figures(ROOT), None);
    // Another node may have admitted a write.
    let caller = Some(command::Caller::named("a"));
    let applied = f.node.write_as(put("a/late", "v").into(), caller).await;
    assert!(matches!(applied, Ok(Outcome::Put(Ok(_)))));
}

#[tokio::test(start_paused = true)]
async fn appending_to_every_value_is_stopped() {
    let f = Fixture::with_tenants(machine(), QUOTA, LARGE_STORE);
    let (keys, _) = f.fill("a/", 10_000).await;
    for value_bytes in (11_500..30_000).step_by(1_500) {
        for n in 0..keys {
            if let Err(status) = f.put_as("a", &format!("a/{n}"), value_bytes).await {
                assert_eq!(status.code(), Code::ResourceExhausted);
                return;
            }
        }
        f.compact_to(f.node.view().current_revision()).await;
    }
    panic!("the tenant has grown to {} %", f.percent());
}

#[tokio::test(start_paused = true)]
async fn a_full_tenant_updates_and_deletes_every_object_and_keeps_its_leader() {
    let f = Fixture::with_tenants(machine(), QUOTA, LARGE_STORE);
    f.put_as("a", "a/leader", 500).await.unwrap();
    let (keys, _) = f.fill("a/", 10_000).await;
    for n in 0..keys {
        let key = format!("a/{n}");
        // A pod gets a deletion timestamp, and then its last status.
        f.put_as("a", &key, 10_015).await.unwrap();
        f.put_as("a", &key, 10_500).await.unwrap();
        f.delete_as_a(&key, "").await;
        let waited = f.put_as("a", "a/leader", 500).await.unwrap();
        assert!(waited < Duration::from_millis(100), "{waited:?}");
    }
    assert!(f.percent() > 300);
}

#[tokio::test(start_paused = true)]
async fn a_larger_store_does_not_change_a_tenants_usage() {
    let f = Fixture::with_tenants(small_machine(), QUOTA, 256 << 20);
    for n in 0..100 {
        f.put_as("a", &format!("a/{n}"), 0).await.unwrap();
    }
    let before = f.node.tenant_usages();
    f.node.set_quota(64 << 30);
    assert_eq!(f.node.tenant_usages(), before);
    f.put_as("a", "a/new", 0).await.unwrap();
}

/// A state in which `a` has 100 kB, and 20 MB of history.
fn machine_with_history() -> Machine {
    let mut state = machine();
    for _ in 0..200 {
        run_as(&mut state, "a", sized("a/object", 100_000));
    }
    state
}

#[tokio::test(start_paused = true)]
async fn history_from_before_the_quota_stops_nothing_and_leaves_no_credit() {
    let f = Fixture::with_tenants(machine_with_history(), QUOTA, LARGE_STORE);
    for key in ["a/object", "a/new", "a/new"] {
        assert_eq!(f.put_as("a", key, 100_000).await.unwrap(), Duration::ZERO);
    }
    assert_eq!(f.fill("a/first/", 100_000).await.0, 7);
    f.compact_to(f.node.view().current_revision()).await;
    f.fill("a/second/", 5_000).await;
    assert_eq!(f.percent(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_restart_does_not_excuse_history_that_nearly_fills_the_store() {
    let f = Fixture::with_tenants(machine_with_history(), 12 << 20, 24 << 20);
    assert_eq!(f.fill("a/", 100_000).await.0, 0);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_far_above_a_lowered_quota_can_update() {
    let f = Fixture::with_tenants(machine(), 20 * QUOTA, LARGE_STORE);
    f.put_as("a", "a/leader", 500).await.unwrap();
    f.fill("a/", 500_000).await;
    let f = f.peer(QUOTA, LARGE_STORE);
    f.put_as("a", "a/0", 500_015).await.unwrap();
    assert_eq!(
        f.put_as("a", "a/leader", 600).await.unwrap(),
        Duration::ZERO
    );
    let timed_out = f.put_as("a", "a/1", 500_015).await;
    assert!(rejection(timed_out).1.contains("of its quota"));
    sleep(RETENTION / 2).await;
    f.put_as("a", "a/1", 500_015).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_deleted_prefix_is_free_after_one_compaction_of_an_idle_store() {
    // The first tenant fills its quota, and the second its memory.
    for quota_bytes in [QUOTA, 400 << 20] {
        let f = Fixture::with_tenants(small_machine(), quota_bytes, LARGE_STORE);
        f.fill(&"a/".repeat(20_000), 0).await;
        f.delete_as_a("a/", "a0").await;
        f.compact_to(f.node.view().current_revision()).await;
        assert_eq!(f.node.tenant_figures("a"), Some((0, quota_bytes)));
        for n in 0..100 {
            f.put_as("a", &format!("a/{n}"), 5_000).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_shared_prefix_leaves_a_users_own_prefix_alone() {
    let f = Fixture::with_tenants(machine(), QUOTA, LARGE_STORE);
    f.fill("shared/", 50_000).await;
    while f.percent() < 250 {
        f.put_as("a", "shared/0", 50_000).await.unwrap();
    }
    for _ in 0..3 {
        assert_eq!(
            f.put_as("b", "b/own", 50_000).await.unwrap(),
            Duration::ZERO
        );
    }
    let both = TxnRequest {
        success: ["b/own", "shared/new"]
            .map(|key| op(Op::RequestPut(put(key, ""))))
            .into(),
        ..TxnRequest::default()
    };
    let refused = f.kv().txn(with(&f.token_of("b"), both)).await;
    assert_eq!(rejection(refused).0, Code::ResourceExhausted);
}

#[tokio::test(start_paused = true)]
async fn memory_limits_only_a_large_holder_and_only_when_it_is_short() {
    let f = Fixture::with_tenants(small_machine(), 400 << 20, 8 << 30);
    f.put_as("a", "a/leader", 500).await.unwrap();
    assert!(!f.node.has_tenant_lacking_memory());
    let (_, text) = f.fill(&"a/".repeat(20_000), 0).await;
    assert!(f.node.has_tenant_lacking_memory() && !f.node.has_full_tenant());
    assert!(text.contains("the keys of the user \"a\""), "{text}");
    let memory = f.node.view().memory();
    assert_eq!(memory.state_bytes() * 100 / memory.state_max(), 75);
    assert_eq!(f.percent(), 100);
    for (user, is_slowed) in [("a", true), ("b", false)] {
        let key = format!("{user}/leader");
        f.put_as(user, &key, 500).await.unwrap();
        let waited = f.put_as(user, &key, 500).await.unwrap();
        assert_eq!(waited > Duration::ZERO, is_slowed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hot_loop_on_three_nodes_cannot_fill_the_store() {
    // The second quota is the largest that the operator accepts. From seven eighths of the store on,
    // every tenant would lose history.
    for (quota_bytes, store_bytes, percent_max) in
        [(QUOTA, LARGE_STORE, 600), (8 << 20, 16 << 20, 175)]
    {
        let f = Fixture::with_tenants(machine(), quota_bytes, store_bytes);
        f.put_as("a", "a/leader", 500).await.unwrap();
        let nodes = [(); 3].map(|()| f.peer(quota_bytes, store_bytes));
        let end = Instant::now() + 4 * RETENTION;
        let hot_loop = async |node: &Fixture| {
            while Instant::now() < end {
                if let Err(status) = node.put_as("a", "a/hot", 50_000).await {
                    assert!(status.message().contains("of its quota"), "{status}");
                    sleep(Duration::from_secs(1)).await;
                }
                assert!(f.percent() < percent_max, "{} %", f.percent());
            }
        };
        let others = async {
            let mut revisions = Vec::new();
            while Instant::now() < end {
                for (user, key) in [("a", "a/leader"), ("b", "b/leader")] {
                    assert_eq!(
                        nodes[0].put_as(user, key, 500).await.unwrap(),
                        Duration::ZERO
                    );
                }
                revisions.push(f.node.view().current_revision());
                if let Some(expired) = revisions.iter().rev().nth(10) {
                    f.compact_to(*expired).await;
                }
                sleep(RETENTION / 10).await;
            }
        };
        tokio::join!(
            join_all(nodes.iter().cycle().take(12).map(&hot_loop)),
            others
        );
        assert!(f.percent() >= 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_takes_turns_with_the_small_updates_of_another_connection() {
    let f = Fixture::with_tenants(machine(), QUOTA, LARGE_STORE);
    while f.percent() < 200 {
        f.put_as("a", "a/key", 50_000).await.unwrap();
    }
    let began = Instant::now();
    let update = async |connection| {
        let put = sized("a/key", 500);
        let cost_bytes = put_cost(&put);
        let turn = f
            .node
            .restrain_tenant("a", connection, cost_bytes, || vec![put.clone()]);
        drop(turn.await.unwrap());
        began.elapsed()
    };
    let renewal = async {
        sleep(Duration::from_secs(1)).await;
        update(2).await
    };
    let (flood, renewed) = tokio::join!(join_all((0..400).map(|_| update(1))), renewal);
    assert!(renewed < Duration::from_millis(1_100), "{renewed:?}");
    assert!(flood.into_iter().max() > Some(Duration::from_secs(9)));
}

/// The tenants `users` have used their headroom. Each has the keys `leader`, `pod` and `hot`.
async fn slowed(state: Machine, users: &[&str], hot_bytes: usize) -> Fixture {
    let f = Fixture::with_tenants(state, 20 * QUOTA, LARGE_STORE);
    for user in users {
        for (name, bytes) in [("leader", 500), ("pod", 3_000)] {
            let key = format!("{user}/{name}");
            f.put_as(user, &key, bytes).await.unwrap();
        }
        let key = format!("{user}/hot");
        while f.node.tenant_figures(user).unwrap().0 < 2 * QUOTA {
            f.put_as(user, &key, hot_bytes).await.unwrap();
        }
    }
    f.peer(QUOTA, LARGE_STORE)
}

#[tokio::test(start_paused = true)]
async fn waiting_updates_leave_memory_and_turns_for_others() {
    let f = slowed(small_machine(), &["a", "b"], 100_000).await;
    let memory = f.node.view().memory();
    memory.record_sample(48 << 20);
    let flood = join_all((0..400).map(|_| f.put_as("a", "a/hot", 100_000)));
    let others = async {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(memory.pressure(), Pressure::None);
        assert!(memory.client_bytes() < 9 << 20);
        let waited = f.put_as("b", "b/hot", 100_000).await.unwrap();
        assert_eq!(waited, Duration::ZERO);
        f.put_as("a", "a/pod", 3_015).await.unwrap();
        for renewal in join_all((0..16).map(|_| f.put_as("a", "a/leader", 500))).await {
            assert!(renewal.unwrap() < Duration::from_secs(1));
        }
    };
    tokio::join!(flood, others);
}

#[tokio::test(start_paused = true)]
async fn a_slowed_tenants_flood_gets_no_update_of_another_slowed_tenant_refused() {
    for (key, value_bytes) in [("a/leader", 500), ("a/pod", 3_000), ("a/hot", 100_000)] {
        let f = slowed(small_machine(), &["a", "b"], 100_000).await;
        let end = Instant::now() + Duration::from_mins(1);
        let flood = async |_| {
            while Instant::now() < end {
                if f.put_as("a", key, value_bytes).await.is_err() {
                    sleep(Duration::from_secs(1)).await;
                }
            }
        };
        let clean_up = async |_| {
            sleep(Duration::from_secs(1)).await;
            while Instant::now() < end {
                f.put_as("b", "b/pod", 3_000).await.expect(key);
            }
        };
        tokio::join!(
            join_all((0..200).map(&flood)),
            join_all((0..16).map(&clean_up))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_updates_do_not_throttle_the_other_clients_of_a_tight_node() {
    let f = slowed(small_machine(), &["a"], 100_000).await;
    let memory = f.node.view().memory();
    memory.record_sample(90 << 20);
    let update = async |_| {
        let _call = memory
            .own_account()
            .charge(Purpose::Call, MEMORY_CALL_BYTES);
        f.put_as("a", "a/pod", 3_000).await
    };
    let others = async {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(memory.pressure(), Pressure::Tight);
        assert!(!memory.is_congested());
    };
    tokio::join!(join_all((0..300).map(&update)), others);
}

#[tokio::test(start_paused = true)]
async fn a_large_update_does_not_delay_the_deletion_of_a_pod() {
    let f = slowed(machine(), &["a"], 1 << 20).await;
    f.put_as("a", "a/hot", 1 << 20).await.unwrap();
    assert_eq!(f.put_as("a", "a/pod", 3_015).await.unwrap(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_update_does_not_create_a_key_that_was_deleted_meanwhile() {
    let f = slowed(machine(), &["a"], 50_000).await;
    f.put_as("a", "a/hot", 50_000).await.unwrap();
    let deletion = async {
        sleep(Duration::from_secs(1)).await;
        f.delete_as_a("a/hot", "").await;
    };
    let (late, ()) = tokio::join!(f.put_as("a", "a/hot", 50_000), deletion);
    assert!(rejection(late).1.contains("of its quota"));
}

#[tokio::test(start_paused = true)]
async fn small_appends_cannot_fill_the_store_or_stop_a_leader() {
    let f = Fixture::with_tenants(machine(), 16 << 10, 64 << 10);
    let mut sizes = [100; 100];
    f.put_as("a", "a/leader", 500).await.unwrap();
    f.fill("a/", 100).await;
    for step in [100; 10].into_iter().chain([1]) {
        for (n, size) in sizes.iter_mut().enumerate() {
            match f.put_as("a", &format!("a/{n}"), *size + step).await {
                Ok(_) => {
                    assert!(step > 1, "the tenant still grows");
                    *size += step;
                    f.compact_to(f.node.view().current_revision()).await;
                }
                Err(status) => assert!(status.message().contains("of its quota"), "{status}"),
            }
        }
    }
    // The size of a lease varies with its timestamp, and while it has no holder.
    for value_bytes in [499, 499, 500, 440, 500] {
        f.put_as("a", "a/leader", value_bytes).await.unwrap();
    }
    f.put_as("b", "b/new", 5_000).await.unwrap();
    f.delete_as_a("a/1", "a/5").await;
    f.compact_to(f.node.view().current_revision()).await;
    f.put_as("a", "a/0", sizes[0] + 15).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn small_updates_within_a_long_retention_bring_a_compaction_before_the_store_is_full() {
    let f = Fixture::with_tenants(machine(), QUOTA / 4, QUOTA);
    for _ in 0..2 {
        while !f.node.view().needs_compaction() {
            f.put_as("a", "a/hot", 1_500).await.unwrap();
        }
        f.put_as("b", "b/object", 50_000).await.unwrap();
        f.compact_to(f.node.view().current_revision()).await;
        assert_eq!(f.percent(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_tenant_is_not_full_when_others_have_taken_the_memory() {
    let f = Fixture::with_tenants(small_machine(), QUOTA, LARGE_STORE);
    f.put_as("a", &"a/".repeat(50_000), 0).await.unwrap();
    let memory = f.node.view().memory();
    let free_bytes = || usize::try_from(memory.state_max() - memory.state_bytes()).unwrap();
    while free_bytes() > 10_000 {
        let padding = "k".repeat((free_bytes() / 4).min(500_000));
        let key = format!("root/{}{padding}", free_bytes());
        f.put_as(ROOT, &key, 0).await.unwrap();
    }
    assert_eq!(f.percent(), 9);
    f.put_as("a", "a/new", 0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_full_shared_prefix_leaves_one_alone_that_is_shared_with_a_third_user() {
    let f = Fixture::with_tenants(machine(), QUOTA, LARGE_STORE);
    let (user, role) = ("c".to_owned(), "c".to_owned());
    for change in [
        add_user("c"),
        Change::AddRole("c".to_owned()),
        Change::GrantRole(AuthUserGrantRoleRequest { user, role }),
        permit("c", Type::Readwrite, "b/", "b0"),
    ] {
        let root = Some(command::Caller::named(ROOT));
        f.node.write_as(command::auth(change), root).await.unwrap();
    }
    f.fill("shared/", 50_000).await;
    for user in ["c", "b"] {
        f.put_as(user, &format!("b/{user}"), 0).await.unwrap();
    }
}
