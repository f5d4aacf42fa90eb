//! A cluster starts from the snapshot of a real etcd, with its keys, revisions and leases. A file
//! that is no snapshot starts nothing.

use etcd_client::{Client, GetOptions, KeyValue, PutOptions};
use serde_json::{Value, json};
use standby_api::backup::CONDITION_RESTORED;
use standby_api::reasons::BackupReason;
use standby_e2e::command::run as run_program;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::etcd;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::programs::build_etcd;
use standby_e2e::progress::Progress;
use standby_e2e::s3::BUCKET;
use standby_workload::Target;

use crate::runner::TestEnv;
use crate::support::backups::{Store, wait_for};

const LEASE_SECONDS: i64 = 3_600;

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let programs = build_etcd(&Progress::new())?;
    let members = etcd::start(&programs, store.directory.path(), 1).await?;
    let url = &members[0].url;
    let mut source = Target::plain(url).long_timeout_client().await?;
    let lease = source.lease_grant(LEASE_SECONDS, None).await?.id();
    for number in 0..200 {
        let options = (number % 7 == 0).then(|| PutOptions::new().with_lease(lease));
        let key = format!("key/{}", number % 80);
        source.put(key, number.to_string(), options).await?;
    }
    source.delete("key/3", None).await?;
    let bucket = store.server.bucket_dir();
    let file = bucket.join("etcd.db").to_string_lossy().into_owned();
    let save = ["--endpoints", url, "snapshot", "save", &file];
    run_program(&programs.text("etcdctl"), &save).await?;
    let other = bucket.join("other.db");
    std::fs::write(&other, vec![b'x'; 20_000]).map_err(Error::file("write", &other))?;

    let bad = submit(env, &store, "bad", "other.db").await?;
    let db = submit(env, &store, "db", "etcd.db").await?;
    wait_for(&db, CONDITION_RESTORED, BackupReason::Restored).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let mut copy = db.target().await?.long_timeout_client().await?;
    // Revision 0 is the current one.
    for revision in [0, 100] {
        let expected = everything(&mut source, revision).await?;
        let found = everything(&mut copy, revision).await?;
        ensure(found == expected, || {
            format!("at revision {revision}, etcd has {expected} and the copy {found}")
        })?;
    }
    let granted = copy.lease_time_to_live(lease, None).await?.granted_ttl();
    ensure(granted == LEASE_SECONDS, || {
        format!("the lease was granted for {granted} s")
    })?;

    wait_for(&bad, CONDITION_RESTORED, BackupReason::InvalidSnapshot).await?;
    let pods = bad.status().await?.replicas;
    ensure(pods == 0, || format!("{pods} nodes run without data"))
}

async fn submit<'a>(
    env: &'a TestEnv,
    store: &Store,
    name: &str,
    path: &str,
) -> Result<Database<'a>> {
    let bootstrap = json!({"etcdSnapshot": {
        "store": {
            "url": format!("s3://{BUCKET}"),
            "endpoint": store.server.endpoint(),
            "credentialsSecret": {"name": "s3"},
        },
        "path": path,
        "revisions": "Keep",
    }});
    let text = format!("{}  bootstrap: {bootstrap}\n", manifest(name));
    Database::submit(&env.cluster, &env.namespace, &text).await
}

/// The store's revision, and every key with its metadata as of `revision`.
async fn everything(client: &mut Client, revision: i64) -> Result<Value> {
    let options = GetOptions::new().with_all_keys().with_revision(revision);
    let found = client.get("", Some(options)).await?;
    let describe = |pair: &KeyValue| {
        let key = pair.key_str().ok();
        let value = pair.value_str().ok();
        let revisions = [pair.create_revision(), pair.mod_revision(), pair.version()];
        json!([key, value, revisions, pair.lease()])
    };
    let keys: Vec<Value> = found.kvs().iter().map(describe).collect();
    let current = found.header().map(etcd_client::ResponseHeader::revision);
    Ok(json!({"revision": current, "keys": keys}))
}
