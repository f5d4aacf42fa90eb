//! Rewinds of etcd keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_client::{
    Client, ConnectOptions, DeleteOptions, EventType, GetOptions, Permission, PutOptions, Txn,
    TxnOp, WatchOptions, WatchStream,
};
use jiff::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use standby_diagnosis::client::Login;
use standby_rewind::etcd::{Direction, Etcd, Keys, Request, Source};
use standby_rewind::report::{Action, Counts};
use standby_rewind::{Report, Result};
use standby_testkit::ClusterSpec;
use tempfile::TempDir;

use super::*;
use crate::mirror;
use crate::support::{SMALL_SEGMENTS, binary, catch_up, start, start_with};

const PREFIX: &[u8] = b"/a\xff";
/// The keys just before and after the prefix.
const NEIGHBORS: [&[u8]; 2] = [b"/a\xfe\xff", b"/b"];
const TXN: &str = "POST /v3/kv/txn";

/// Each key's value and revision.
type Listing = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;
type Values = BTreeMap<Vec<u8>, Vec<u8>>;

fn key(number: usize) -> Vec<u8> {
    [PREFIX, format!("{number:04}").as_bytes()].concat()
}

async fn list(client: &mut Client) -> (Listing, i64) {
    let reply = client
        .get("", Some(GetOptions::new().with_all_keys()))
        .await
        .expect("list");
    let entry = |pair: &etcd_client::KeyValue| {
        (
            pair.key().to_vec(),
            (pair.value().to_vec(), pair.mod_revision()),
        )
    };
    (
        reply.kvs().iter().map(entry).collect(),
        reply.header().expect("a header").revision(),
    )
}

/// The values under the prefix, and the revision.
async fn values(client: &mut Client) -> (Values, i64) {
    let (listing, revision) = list(client).await;
    let own = listing
        .into_iter()
        .filter(|(key, _)| key.starts_with(PREFIX));
    (
        own.map(|(key, (value, _))| (key, value)).collect(),
        revision,
    )
}

async fn others(client: &mut Client) -> Listing {
    let (mut listing, _) = list(client).await;
    listing.retain(|key, _| !key.starts_with(PREFIX));
    listing
}

/// Writes, rewrites and deletes some of 400 keys, which is more than a batch or the first pages.
async fn scramble(client: &mut Client, rng: &mut StdRng) {
    for first in (0..400).step_by(100) {
        let change = |number| match rng.random_range(0..10) {
            0 | 1 => None,
            2 | 3 => Some(TxnOp::delete(key(number), None)),
            // Few values, so that some keys return to an earlier one. One is empty.
            size => Some(TxnOp::put(key(number), vec![0xff; (size - 4) * 7], None)),
        };
        let changes: Vec<_> = (first..first + 100).filter_map(change).collect();
        client
            .txn(Txn::new().and_then(changes))
            .await
            .expect("write");
    }
    for key in NEIGHBORS {
        client
            .put(key, rng.random::<u64>().to_string(), None)
            .await
            .expect("put");
    }
}

/// A rewind's client, and a directory for its files.
struct Plugin {
    link: Link,
    etcd: Etcd<Link>,
    directory: TempDir,
    files: usize,
}

impl Plugin {
    fn of(cluster: &LoopbackCluster, login: Option<(&str, &str)>) -> Self {
        let link = Link::to(cluster);
        let login = login.map(|(user, password)| Login {
            user: user.into(),
            password: password.into(),
        });
        Self {
            etcd: Etcd::new(link.clone(), login, DISPLAY),
            link,
            directory: TempDir::new().expect("a directory"),
            files: 0,
        }
    }

    /// The file of the last rewind.
    fn file(&self) -> PathBuf {
        self.directory.path().join(self.files.to_string())
    }

    async fn run(
        &mut self,
        keys: Keys,
        source: Source<Link>,
        missing_only: bool,
    ) -> Result<Report> {
        self.files += 1;
        let file = self.file();
        let plan = self
            .etcd
            .compare(Request {
                keys,
                source,
                missing_only,
                file: Some(&file),
            })
            .await?;
        self.etcd.apply(plan).await
    }

    async fn rewind(&mut self, revision: i64) -> Result<Report> {
        self.run(
            Keys::Prefix(PREFIX.into()),
            Source::Revision(revision),
            false,
        )
        .await
    }

    async fn replay(&mut self, file: &Path, direction: Direction) -> Result<Report> {
        let plan = self.etcd.reopen(file, direction).await?;
        self.etcd.apply(plan).await
    }

    /// The same as a new process.
    fn restart(&mut self) {
        self.etcd = Etcd::new(self.link.clone(), None, DISPLAY);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_histories_equal_their_target_and_watches_continue() {
    let cluster = start::<Client>(1).await;
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    let watch = client
        .watch(PREFIX, Some(WatchOptions::new().with_prefix()))
        .await;
    let mut watch = watch.expect("watch");
    let mut rng = StdRng::seed_from_u64(1);
    let mut states = Vec::new();
    for _ in 0..4 {
        for _ in 0..2 {
            states.push(values(&mut client).await);
            scramble(&mut client, &mut rng).await;
        }
        let (wanted, target) = states[rng.random_range(1..states.len())].clone();
        let before = values(&mut client).await;
        let untouched = others(&mut client).await;
        let request = Request {
            keys: Keys::Prefix(PREFIX.into()),
            source: Source::Revision(target),
            missing_only: false,
            file: None,
        };
        let preview = plugin
            .etcd
            .compare(request)
            .await
            .expect("compare")
            .preview();
        assert_eq!(values(&mut client).await, before);
        let report = plugin.rewind(target).await.expect("rewind");
        let (found, revision) = values(&mut client).await;
        assert_eq!(
            (&found, &report.after),
            (&wanted, &Some(revision.to_string()))
        );
        assert_eq!(
            Report {
                after: None,
                ..report
            },
            preview
        );
        let created = wanted.keys().filter(|key| !before.0.contains_key(*key));
        assert_eq!(preview.counts.create, created.count() as u64);
        assert!(preview.changes[0].name.starts_with(r"/a\xff0"));

        assert_eq!(plugin.rewind(target).await.expect("repeat").after, None);
        assert!(!plugin.file().exists());
        plugin.files -= 1;
        states.push((found, revision));
        plugin
            .replay(&plugin.file(), Direction::Undo)
            .await
            .expect("undo");
        assert_eq!(values(&mut client).await.0, before.0);
        assert_eq!(others(&mut client).await, untouched);
    }
    let (wanted, last) = values(&mut client).await;
    assert_eq!(watched_until(&mut watch, last).await, wanted);
}

/// Applies a watch's events up to the revision `last`.
async fn watched_until(watch: &mut WatchStream, last: i64) -> Values {
    let mut seen = 0;
    let mut watched = Values::new();
    while seen < last {
        for event in watch
            .message()
            .await
            .expect("no error")
            .expect("open")
            .events()
        {
            let kv = event.kv().expect("a key");
            seen = kv.mod_revision();
            match event.event_type() {
                EventType::Put => watched.insert(kv.key().into(), kv.value().into()),
                EventType::Delete => watched.remove(kv.key()),
            };
        }
    }
    watched
}

/// Returns the values and revision of a target, and the values after later writes.
async fn two_states(client: &mut Client, seed: u64) -> ((Values, i64), Values) {
    let mut rng = StdRng::seed_from_u64(seed);
    scramble(client, &mut rng).await;
    let target = values(client).await;
    scramble(client, &mut rng).await;
    (target, values(client).await.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_rewind_is_resumed_or_undone_after_a_compaction() {
    let cluster = start::<Client>(1).await;
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    for direction in [Direction::Resume, Direction::Undo] {
        let ((wanted, target), before) = two_states(&mut client, direction as u64).await;
        let held = plugin.link.hold(TXN, 1);
        tokio::select! {
            _ = held => {}
            result = Box::pin(plugin.rewind(target)) => panic!("it ended: {result:?}"),
        }
        plugin.restart();
        let (halfway, revision) = values(&mut client).await;
        assert!(halfway != wanted && halfway != before);
        client.compact(revision, None).await.expect("compact");
        plugin
            .replay(&plugin.file(), direction)
            .await
            .expect("replay");
        let expected = if direction == Direction::Resume {
            wanted
        } else {
            before
        };
        assert_eq!(values(&mut client).await.0, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewind_continues_after_a_lost_reply_and_a_killed_primary() {
    let mut cluster = start::<Client>(2).await;
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    let ((wanted, target), before) = two_states(&mut client, 2).await;
    let link = plugin.link.clone();
    let first = link.hold(TXN, 0);
    let faults = async {
        let held = first.await;
        let second = link.hold(TXN, 2);
        held.send(Then::LoseReply).expect("it is held");
        let _held = second.await;
        link.fail_over(&mut cluster).await;
    };
    let report = with_fault(plugin.rewind(target), faults)
        .await
        .expect("rewind");
    let mut client = cluster.client(1).await;
    assert_eq!(values(&mut client).await.0, wanted);
    let undone = plugin
        .replay(&plugin.file(), Direction::Undo)
        .await
        .expect("undo");
    assert_eq!(
        (values(&mut client).await.0, undone.changed()),
        (before, report.changed())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_another_client_changes_is_never_overwritten() {
    let cluster = start::<Client>(1).await;
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    let ((mut wanted, target), mut before) = two_states(&mut client, 3).await;
    let differing = wanted
        .keys()
        .rfind(|key| before.get(*key) != wanted.get(*key));
    let key = differing.expect("a key").clone();
    let held = plugin.link.hold(TXN, 0);
    let write = async {
        let held = held.await;
        client.put(&*key, "theirs", None).await.expect("put");
        held.send(Then::Pass).expect("it is held");
    };
    assert_fails(
        with_fault(plugin.rewind(target), write).await,
        "Conflict",
        r"/a\xff03",
    );
    let halfway = values(&mut client).await;
    assert_fails(
        plugin.replay(&plugin.file(), Direction::Undo).await,
        "Conflict",
        "1 of the keys",
    );
    assert_eq!(values(&mut client).await, halfway);

    plugin.etcd.skips_conflicts = true;
    for (direction, expected) in [
        (Direction::Resume, &mut wanted),
        (Direction::Undo, &mut before),
    ] {
        let report = plugin
            .replay(&plugin.file(), direction)
            .await
            .expect("replay");
        expected.insert(key.clone(), "theirs".into());
        assert_eq!(
            (&values(&mut client).await.0, report.counts.conflict),
            (&*expected, 1)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_selected_keys_without_leases_change() {
    let cluster = start::<Client>(1).await;
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    let lease = client.lease_grant(600, None).await.expect("grant").id();
    let leased = || Some(PutOptions::new().with_lease(lease));
    for name in ["changed", "deleted", "deleted-too", "now-leased"] {
        client.put(name, "old", None).await.expect("put");
    }
    client.put("dead-lock", "old", leased()).await.expect("put");
    let target = list(&mut client).await.1;
    client
        .delete("de", Some(DeleteOptions::new().with_prefix()))
        .await
        .expect("delete");
    for (name, lease) in [
        ("changed", None),
        ("new", None),
        ("now-leased", leased()),
        ("live-lock", leased()),
    ] {
        client.put(name, "new", lease).await.expect("put");
    }
    let counts = |create, update, delete, leased| Counts {
        create,
        update,
        delete,
        leased,
        conflict: 0,
    };
    for (keys, missing_only, expected) in [
        (Keys::One("deleted".into()), false, counts(1, 0, 0, 0)),
        (Keys::All, true, counts(1, 0, 0, 1)),
        (Keys::All, false, counts(0, 1, 1, 3)),
    ] {
        let report = plugin
            .run(keys, Source::Revision(target), missing_only)
            .await
            .expect("rewind");
        assert_eq!(report.counts, expected);
        assert!(
            report
                .skipped
                .iter()
                .all(|row| row.action == Action::Leased)
        );
        assert_eq!(report.skipped.len() as u64, expected.leased);
    }
    let (listing, _) = list(&mut client).await;
    let found = listing
        .iter()
        .map(|(key, (value, _))| format!("{}={}", key.escape_ascii(), value.escape_ascii()));
    let expected = "changed=old deleted=old deleted-too=old live-lock=new now-leased=new";
    assert_eq!(found.collect::<Vec<_>>().join(" "), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_written_within_a_nodes_limits() {
    let flags = [
        SMALL_SEGMENTS,
        "--max-txn-ops=50",
        "--max-request-bytes=2048",
    ];
    let cluster = start_with::<Client>(1, &flags).await;
    let spec = ClusterSpec {
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        ..ClusterSpec::default()
    };
    let copy = LoopbackCluster::start_as(binary(), "copy", spec)
        .await
        .expect("start");
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    let from_copy = || Source::Copy(Etcd::new(Link::to(&copy), None, DISPLAY));
    client.put(key(999), "new", None).await.expect("put");
    assert_fails(
        plugin.run(Keys::All, from_copy(), false).await,
        "Refused",
        "the copy has no keys",
    );

    let mut source = copy.client(0).await;
    scramble(&mut source, &mut StdRng::seed_from_u64(4)).await;
    plugin
        .run(Keys::Prefix(PREFIX.into()), from_copy(), false)
        .await
        .expect("rewind");
    assert_eq!(values(&mut client).await.0, values(&mut source).await.0);
    assert_eq!(others(&mut client).await, Listing::new());

    let foreign = Plugin::of(&copy, None)
        .replay(&plugin.file(), Direction::Undo)
        .await;
    assert_fails(foreign, "Refused", "belongs to another cluster");
    source
        .put("large", vec![1; 700_000], None)
        .await
        .expect("put");
    let large = plugin
        .run(Keys::One("large".into()), from_copy(), false)
        .await;
    assert_fails(large, "TooLarge", "key \"large\"");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_refused_before_any_write() {
    let flags = [SMALL_SEGMENTS, "--quota-backend-bytes=8388608"];
    let cluster = start_with::<Client>(1, &flags).await;
    let mut client = cluster.client(0).await;
    let mut plugin = Plugin::of(&cluster, None);
    let ((_, target), _) = two_states(&mut client, 5).await;
    plugin.rewind(target).await.expect("rewind");
    let saved = plugin.file();
    let mut value = vec![0_u8; 1 << 20];
    let mut full = 0;
    for number in 0..5 {
        rand::rng().fill(&mut value[..]);
        let put = client.put(format!("large/{number}"), &*value, None).await;
        full = put.expect("put").header().expect("a header").revision();
    }
    client
        .delete("large/", Some(DeleteOptions::new().with_prefix()))
        .await
        .expect("delete");
    client.compact(target, None).await.expect("compact");
    let before = list(&mut client).await;
    let prefix = |text: &str| Keys::Prefix(text.into());
    for (keys, revision, variant, part) in [
        (prefix(""), target, "Refused", "is empty"),
        (prefix("typo"), target, "Refused", "could only delete"),
        (
            Keys::One("large/0".into()),
            target,
            "Refused",
            "could only delete",
        ),
        (Keys::All, before.1 + 1, "Future", "does not exist"),
        (Keys::All, target - 1, "Gone", "has been compacted"),
        (prefix("large/"), full, "NoSpace", "the quota leaves"),
    ] {
        assert_fails(
            plugin.run(keys, Source::Revision(revision), false).await,
            variant,
            part,
        );
    }
    plugin.files = 0;
    assert_fails(plugin.rewind(target).await, "File", "exists");
    let content = std::fs::read(&saved).expect("read");
    std::fs::write(&saved, &content[..content.len() - 9]).expect("truncate");
    assert_fails(
        plugin.replay(&saved, Direction::Undo).await,
        "Refused",
        "truncated",
    );
    assert_eq!(list(&mut client).await, before);
    assert_eq!(plugin.directory.path().read_dir().expect("list").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_follows_another_etcd_is_refused() {
    let source = start::<Client>(1).await;
    let directory = TempDir::new().expect("a directory");
    let ((_, target), _) = two_states(&mut source.client(0).await, 6).await;
    let endpoint = [format!("--etcd-endpoints={}", source.client_url(0))];
    mirror::restore(directory.path(), &endpoint, mirror::FOLLOW)
        .await
        .expect("copy");
    let cluster = mirror::start_on(directory.path(), 1, &[])
        .await
        .expect("start");
    assert_fails(
        Plugin::of(&cluster, None).rewind(target).await,
        "Refused",
        "follows another etcd",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_rewinds_only_its_prefix_over_mutual_tls() {
    let spec = ClusterSpec {
        nodes: 1,
        flags: &[SMALL_SEGMENTS, "--bcrypt-cost=4"],
        client_tls: &["mutual"],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start");
    let mut client = cluster.client(0).await;
    let ((wanted, target), before) = two_states(&mut client, 7).await;
    for name in ["root", "tenant"] {
        client.user_add(name, "secret", None).await.expect("add");
        client.role_add(name).await.expect("add");
        client.user_grant_role(name, name).await.expect("grant");
    }
    let permission = Permission::read_write(PREFIX).with_prefix();
    client
        .role_grant_permission("tenant", permission)
        .await
        .expect("grant");
    client.auth_enable().await.expect("enable");
    let tls = cluster
        .certificates()
        .expect("TLS")
        .mutual_client_config("node-0");
    let options = ConnectOptions::new()
        .with_tls(tls)
        .with_user("root", "secret");
    let mut root = Client::connect([cluster.client_url(0)], Some(options))
        .await
        .expect("log in");

    assert_fails(
        Plugin::of(&cluster, None).rewind(target).await,
        "Denied",
        "user name is empty",
    );
    let mut wrong = Plugin::of(&cluster, Some(("tenant", "wrong")));
    assert_fails(
        wrong.rewind(target).await,
        "Denied",
        "authentication failed",
    );
    let mut plugin = Plugin::of(&cluster, Some(("tenant", "secret")));
    let all = plugin.run(Keys::All, Source::Revision(target), false).await;
    assert_fails(all, "Denied", "permission denied");

    // This voids the token, as its expiry would.
    let held = plugin.link.hold(TXN, 1);
    let change = async {
        let held = held.await;
        root.user_change_password("tenant", "secret")
            .await
            .expect("change");
        held.send(Then::Pass).expect("it is held");
    };
    with_fault(plugin.rewind(target), change)
        .await
        .expect("rewind");
    assert_eq!(values(&mut root).await.0, wanted);
    plugin
        .replay(&plugin.file(), Direction::Undo)
        .await
        .expect("undo");
    assert_eq!(values(&mut root).await.0, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_is_found_after_a_failover_and_a_restart_until_it_is_compacted() {
    let before_start = Timestamp::now();
    let mut cluster = start::<Client>(2).await;
    let mut client = cluster.client(0).await;
    let rng = &mut StdRng::seed_from_u64(1);
    scramble(&mut client, rng).await;
    let (wanted, target) = values(&mut client).await;
    // A clock entry dates the writes of the next 100 ms.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let time = Timestamp::now();
    scramble(&mut client, rng).await;

    // Node 1 applies the writes as a standby, and then has their times only from its file.
    catch_up(&cluster, 1).await;
    cluster.terminate(1).expect("the node is running");
    cluster.wait_for_exit(1).expect("exit");
    cluster.start_node(1).await.expect("restart");
    catch_up(&cluster, 1).await;
    let mut plugin = Plugin::of(&cluster, None);
    plugin.link.fail_over(&mut cluster).await;
    let mut client = cluster.client(1).await;
    let mut rewind = async |time| {
        let keys = Keys::Prefix(PREFIX.into());
        plugin.run(keys, Source::Time(time), false).await
    };
    let report = rewind(time).await.expect("rewind");
    assert_eq!(report.target, Some(target.to_string()));
    assert_eq!(report.warnings, [""; 0]);
    let (found, last) = values(&mut client).await;
    assert_eq!(found, wanted);

    assert_fails(rewind(before_start).await, "Gone", "does not reach back");
    let tomorrow = time + Duration::from_hours(24);
    assert_fails(rewind(tomorrow).await, "Refused", "in the future");
    client.compact(last, None).await.expect("compact");
    assert_fails(rewind(time).await, "Gone", "");
}
