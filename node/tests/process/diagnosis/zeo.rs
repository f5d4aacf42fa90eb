//! The same for ZEO.

use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{self as zeo, Client, ClientOptions};

use super::*;
use crate::support::client;
use crate::zeo::client::Zeo;

fn record(class: &str, padding: usize) -> Vec<u8> {
    let (module, name) = class.rsplit_once('.').expect("a module and a name");
    let state = "N0".repeat(padding);
    format!("c{module}\n{name}\n.{state}N.").into_bytes()
}

async fn reader(cluster: &LoopbackCluster, at: usize) -> Client {
    let address = cluster.node(at).read_only_address();
    let options = ClientOptions::read_only();
    Client::connect(address, &options).await.expect("connect")
}

/// Loads every revision and blob of an object, newest first.
async fn add_listing(client: &mut Client, oid: Oid, size: &mut Size) {
    let tids = client.history(oid, 1_000).await.expect("the history");
    for (at, tid) in tids.into_iter().enumerate() {
        let revision = client.load_before(oid, tid.next()).await.expect("load");
        let blob = client.load_blob(oid, tid, std::io::sink()).await;
        let bytes = revision.expect("it exists").data.len() as u64 + blob.unwrap_or(0);
        if at == 0 {
            size.keys += 1;
            size.live_bytes += bytes;
        } else {
            size.history_versions += 1;
            size.history_bytes += bytes;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_equals_a_listing() {
    const CLASSES: [&str; 4] = ["app.Page", "ZODB.blob.Blob", "app.\x1b", "(unknown)"];
    let cluster = start_with::<Zeo>(2, &[SMALL_SEGMENTS]).await;
    let Zeo(mut writer) = client(&cluster, 0).await;
    let mut serials = [Tid::ZERO; 12];
    for round in 0..serials.len() {
        let id = writer.begin();
        for (number, serial) in serials.iter().enumerate().skip(round) {
            let data = match CLASSES[number % 4] {
                "(unknown)" => b"no pickle".to_vec(),
                class => record(class, number * round),
            };
            let store = (Oid(number as u64), *serial, &data[..]);
            if number % 4 == 1 {
                let blob = vec![0; 1_000 * (round + 1)];
                writer.store_blob(id, store, &blob[..]).await.expect("sent");
            } else {
                writer.store(id, store);
            }
        }
        writer.vote(id).await.expect("no conflict");
        serials[round..].fill(writer.finish(id).await.expect("committed"));
    }
    let mut listing = BTreeMap::new();
    for (number, class) in (0..12).zip(CLASSES.iter().cycle()) {
        let size = listing.entry(class.as_bytes().escape_ascii().to_string());
        add_listing(&mut writer, Oid(number), size.or_default()).await;
    }
    catch_up(&cluster, 1).await;
    let mut reader = reader(&cluster, 1).await;
    let query = Query::default();
    let usage = zeo::usage(&mut reader, &query, true).await.expect("scan");
    assert_equal(&usage, &listing);
    assert_eq!(usage.largest[0].name, format!("{} ZODB.blob.Blob", Oid(9)));
    assert_eq!(usage.most_rewritten[0].versions, 11);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicts_and_holders_of_the_lock_are_logged_and_counted() {
    let cluster = start_with::<Zeo>(2, &[SMALL_SEGMENTS, JSON_LOG]).await;
    let Zeo(mut writer) = client(&cluster, 0).await;
    let labeled = writer.call("set_client_label", ("zope-1",)).await;
    labeled.expect("set the label");
    let page = record("app.Page", 0);
    let folder = record("app.Folder", 0);
    let stores = [(Oid(1), Tid::ZERO, &page[..]), (Oid(2), Tid::ZERO, &folder)];
    let first = writer.commit(&stores).await.expect("committed");
    let stores = stores.map(|(oid, _, data)| (oid, first, data));
    let second = writer.commit(&stores).await.expect("committed");
    let load = async {
        loop {
            // The client merges the page, but not the folder.
            let id = writer.begin();
            for store in stores {
                writer.store(id, store);
            }
            writer.call("vote", (id,)).await.expect("merge requests");
            writer.store(id, (Oid(1), second, &page));
            tokio::time::sleep(Duration::from_millis(110)).await;
            writer.abort(id).await.expect("aborted");
            writer.load(Oid(1)).await.expect("load");
        }
    };
    let mut observer = reader(&cluster, 0).await;
    let query = lasting(Duration::from_secs(2));
    let report = tokio::select! {
        report = zeo::top(&mut observer, &query) => report,
        never = load => never,
    };
    let report = Report::merge(&[report.expect("counted")], 10);
    let noisy = &report.clients.rows[0];
    assert_eq!(noisy.user.as_deref(), Some("zope-1"));
    assert!(noisy.load.micros >= 100_000 && noisy.load.received_bytes > 0);
    let [conflicts] = &report.conflicts.rows[..] else {
        panic!("{:?}", report.conflicts);
    };
    assert_eq!(conflicts.name, "app.Folder");
    assert_eq!(conflicts.load.failures, noisy.load.failures);
    let class = &report.groups.rows[0];
    assert!(class.name == "app.Page" && class.load.sent_bytes > 0);
    let conflict = json!({"message": "unresolved conflict", "class": "app.Folder",
        "oid": Oid(2).to_string(), "access": "write", "label": "zope-1"});
    logged(&cluster, 0, conflict).await;
    let hold = json!({"message": "long hold of the commit lock", "label": "zope-1"});
    logged(&cluster, 0, hold).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_hangs_after_its_vote_is_named_while_it_holds_the_lock() {
    let cluster = start_with::<Zeo>(2, &[SMALL_SEGMENTS, JSON_LOG]).await;
    let Zeo(mut writer) = client(&cluster, 0).await;
    writer
        .call("set_client_label", ("zope-2",))
        .await
        .expect("labeled");
    let id = writer.begin();
    writer.store(id, (Oid(1), Tid::ZERO, b"record"));
    writer.vote(id).await.expect("vote");
    let hold = json!({"message": "the commit lock is still held", "label": "zope-2"});
    logged(&cluster, 0, hold).await;
    writer.finish(id).await.expect("the hold had not ended");
}
