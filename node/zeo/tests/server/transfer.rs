//! Import, export and check when they meet a pack or a lost blob.

use std::fs::{self, File};
use std::path::Path;

use standby_interface::Role;
use standby_zeo::Access;
use standby_zeo_protocol::datafs::{Magic, Record, Transaction, Writer};
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::blob_path;
use standby_zeo_transfer::history::{History, Item};
use standby_zeo_transfer::limits::EXPORT_BYTES;
use standby_zeo_transfer::{
    CheckOptions, Client, ClientOptions, Export, ExportOptions, Import, ImportOptions, Summary,
    TransferError, check, end_import,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::{Node, await_waiting, record};
use crate::pack::{FUTURE, object};

/// The objects of a transaction, each with its references.
type Objects<'a> = &'a [(u64, &'a [u64])];

/// The root drops object 1, and then gets it back, as by an undo.
const UNDONE: [Objects<'_>; 3] = [&[(0, &[1]), (1, &[])], &[(0, &[]), (2, &[])], &[(0, &[1])]];

async fn import(
    node: &Node,
    history: &[Objects<'_>],
    keep_open: bool,
) -> Result<Summary, TransferError> {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("Data.fs");
    let mut writer = Writer::new(File::create_new(&file).unwrap(), Magic::Python3);
    for (objects, tid) in history.iter().zip((1..).map(Tid)) {
        writer
            .begin(&Transaction {
                tid,
                ..Transaction::default()
            })
            .unwrap();
        for (oid, references) in *objects {
            let data = Some(object(references).into());
            writer
                .record(&Record {
                    oid: Oid(*oid),
                    data,
                    data_txn: None,
                })
                .unwrap();
        }
    }
    writer.finish().unwrap();
    let options = ImportOptions {
        file,
        keep_open,
        quiet: true,
        ..ImportOptions::default()
    };
    Import::check(&options)?.run(&mut node.client().await).await
}

async fn packs(node: &Node) -> bool {
    node.client()
        .await
        .call("pack", (FUTURE, true))
        .await
        .is_ok()
}

#[tokio::test]
async fn an_import_that_is_kept_open_is_not_packed_between_its_runs() {
    let node = Node::start();
    import(&node, &UNDONE[..2], true).await.unwrap();
    assert!(!packs(&node).await);
    assert!(
        import(&node, &UNDONE, false)
            .await
            .unwrap()
            .warnings
            .is_empty()
    );
    assert!(packs(&node).await);
}

#[tokio::test]
async fn applications_cannot_commit_until_the_import_has_ended() {
    for abandoned in [false, true] {
        let node = Node::start();
        import(&node, &UNDONE[..2], true).await.unwrap();
        // The next term knows of the import only from the store.
        let mut earlier = node.client().await;
        node.log.set_role(Role::Primary);
        earlier.next_invalidation().await.unwrap_err();
        let mut client = node.client().await;
        let page = object(&[]);
        let write = [(Oid(50), Tid::ZERO, &page[..])];
        let refused = [
            client.commit(&write).await.unwrap_err(),
            client.new_oids(1).await.unwrap_err(),
        ];
        for error in refused {
            assert!(error.to_string().contains("`end-import`"), "{error}");
        }
        assert_eq!(node.reader.last_tid(), Tid(2));
        if abandoned {
            assert!(end_import(&mut node.client().await).await.unwrap());
        } else {
            import(&node, &UNDONE, false).await.unwrap();
        }
        client.commit(&write).await.unwrap();
    }
}

#[tokio::test]
async fn a_vote_that_is_queued_when_an_import_begins_is_refused() {
    let node = Node::start();
    let mut holder = node.client().await;
    let mut queued = node.client().await;
    let first = holder.begin();
    let second = queued.begin();
    holder.vote(first).await.unwrap();
    let vote = queued.request("vote", (second,));
    queued.flush().await.unwrap();
    await_waiting(&mut holder, 1).await;
    holder.call("set_importing", (true,)).await.unwrap();
    holder.abort(first).await.unwrap();
    let error = queued.reply(vote).await.unwrap_err();
    assert!(error.to_string().contains("`end-import`"), "{error}");
}

#[tokio::test]
async fn a_pack_between_two_runs_fails_the_import_only_if_it_removed_what_is_needed() {
    let node = Node::start();
    import(&node, &UNDONE[..2], false).await.unwrap();
    assert!(packs(&node).await);
    import(&node, &UNDONE[..2], false).await.unwrap();
    for _ in 0..2 {
        let error = import(&node, &UNDONE, false).await.unwrap_err().to_string();
        assert!(
            error.contains("0x0000000000000001, to which") && error.contains("was packed"),
            "{error}"
        );
    }
    assert!(node.reader.info().importing);
}

#[tokio::test]
async fn an_import_compares_more_than_the_last_transaction() {
    let node = Node::start();
    import(&node, &UNDONE, false).await.unwrap();
    let refused = import(&node, &UNDONE[..1], false).await;
    assert!(matches!(refused, Err(TransferError::OtherHistory(_))));
    assert!(!node.reader.info().importing);
    let other = [&[(0, &[1][..]), (1, &[0])], UNDONE[1], UNDONE[2]];
    let error = import(&node, &other, false).await.unwrap_err();
    assert!(error.to_string().contains("another state"), "{error}");
}

#[tokio::test]
async fn a_reference_that_dangles_in_the_file_is_a_warning_and_fails_the_check() {
    let node = Node::start();
    let summary = import(&node, &[&[(0, &[1]), (1, &[5])]], false)
        .await
        .unwrap();
    let report = check(&mut node.client().await, &CheckOptions::default())
        .await
        .unwrap();
    let problem = format!("object {}, to which {} refers, is missing", Oid(5), Oid(1));
    assert!(summary.warnings[0].contains(&problem));
    assert_eq!((report.objects, report.problems), (2, vec![problem]));
}

/// Writes the root and its blobs 1 to 3, each of which takes several chunks.
async fn write_blobs(node: &Node) -> Tid {
    let mut client = node.client().await;
    let serial = node.reader.last_tid();
    let id = client.begin();
    let blob = record("ZODB.blob\nBlob", &[]);
    client.store(id, (Oid::ROOT, serial, &object(&[1, 2, 3])));
    for oid in (1..=3).map(Oid) {
        client
            .store_blob(id, (oid, serial, &blob), &vec![7; 300_000][..])
            .await
            .unwrap();
    }
    client.vote(id).await.unwrap();
    client.finish(id).await.unwrap()
}

async fn export(
    mut client: Client,
    to: &Path,
    allow_missing_blobs: bool,
) -> Result<Summary, TransferError> {
    let options = ExportOptions {
        file: to.join("Data.fs"),
        allow_missing_blobs,
        quiet: true,
        ..ExportOptions::default()
    };
    Export::prepare(&options)?.run(&mut client).await
}

#[tokio::test]
async fn lost_and_damaged_blobs_are_named_and_the_rest_is_exported() {
    let node = Node::start();
    let out = tempfile::tempdir().unwrap();
    let tid = write_blobs(&node).await;
    let stored = |oid| node.dir.path().join("blobs").join(blob_path(Oid(oid), tid));
    assert_eq!(node.staged_files(), 0);
    fs::remove_file(stored(1)).unwrap();
    fs::write(stored(2), vec![8; 300_000]).unwrap();
    let report = check(&mut node.client().await, &CheckOptions::default())
        .await
        .unwrap();
    assert_eq!((report.blobs, report.problem_count), (1, 2), "{report}");

    let strict = export(node.client().await, out.path(), false).await;
    assert!(
        matches!(strict, Err(TransferError::DamagedBlob { oid: Oid(1), .. })),
        "{strict:?}"
    );
    let summary = export(node.client().await, out.path(), true).await.unwrap();
    assert_eq!((summary.records, summary.blobs), (4, 1));
    let exported = |oid| {
        out.path()
            .join("Data.fs.blobs")
            .join(blob_path(Oid(oid), tid))
            .exists()
    };
    assert_eq!([1, 2, 3].map(exported), [false, false, true]);
}

#[tokio::test]
async fn batches_and_stock_iterators_return_the_same_history_of_small_and_large_records() {
    let node = Node::start();
    let mut client = node.client().await;
    let mut expected = Vec::new();
    // One transaction spans several batches, and some records fit into none.
    let shapes = [(0, 0), (2_000, 300), (30, 20_000), (2, 400_000)];
    for (count, size) in shapes.into_iter().chain([(1, 10); 600]) {
        let data = vec![7; size];
        let oids = (expected.len() as u64..).map(Oid).take(count);
        let stores: Vec<_> = oids.map(|oid| (oid, Tid::ZERO, &data[..])).collect();
        expected.push((client.commit(&stores).await.unwrap().0, None));
        expected.extend(stores.iter().map(|(oid, ..)| (oid.0, Some(size))));
    }
    let last = node.reader.last_tid();
    let mut history = History::open(&mut client, Tid::ZERO, last).await.unwrap();
    let transactions = client.call("iterator_start", ()).await.unwrap();
    client.commit(&[]).await.unwrap();

    let mut batched = Vec::new();
    while let Some(item) = history.next(&mut client).await.unwrap() {
        batched.push(match item {
            Item::Transaction(transaction) => (transaction.tid.0, None),
            Item::Record(record) => (record.oid.0, record.data.map(|data| data.len())),
        });
    }
    assert_eq!(batched, expected);

    let mut single = Vec::new();
    while let Value::Tuple(fields) = client
        .call("iterator_next", (&transactions,))
        .await
        .unwrap()
    {
        single.push((fields[0].as_tid().unwrap().0, None));
        let start = client.call("iterator_record_start", (&transactions, &fields[0]));
        let records = (start.await.unwrap(),);
        while let Value::Tuple(fields) =
            client.call("iterator_record_next", &records).await.unwrap()
        {
            let size = fields[2].as_bytes().unwrap().len();
            single.push((fields[0].as_oid().unwrap().0, Some(size)));
        }
    }
    assert_eq!(single, expected);
}

#[tokio::test]
async fn blobs_that_are_downloaded_together_keep_their_own_contents() {
    let node = Node::start();
    let out = tempfile::tempdir().unwrap();
    let mut client = node.client().await;
    let blob = record("ZODB.blob\nBlob", &[]);
    // The chunks of the large ones alternate, and the first one is empty.
    let content =
        |number: u8| vec![number; usize::from(number) * if number < 9 { 90_000 } else { 1 }];
    let id = client.begin();
    for number in 0..200 {
        let store = (Oid(number.into()), Tid::ZERO, &blob[..]);
        client
            .store_blob(id, store, &content(number)[..])
            .await
            .unwrap();
    }
    client.vote(id).await.unwrap();
    let tid = client.finish(id).await.unwrap();
    let summary = export(client, out.path(), false).await.unwrap();
    assert_eq!((summary.records, summary.blobs), (200, 200));
    for number in 0..200 {
        let path = out
            .path()
            .join("Data.fs.blobs")
            .join(blob_path(Oid(number.into()), tid));
        assert!(fs::read(path).unwrap() == content(number), "blob {number}");
    }
}

/// Runs `work` with a client whose first call of `method` waits until `meanwhile` is done.
async fn interleave<T>(
    node: &Node,
    method: &[u8],
    meanwhile: impl Future,
    work: impl AsyncFnOnce(Client) -> T,
) -> T {
    let (stream, near) = tokio::io::duplex(1 << 16);
    let (mut requests, mut replies) = tokio::io::split(near);
    let (mut from_server, mut to_server) = tokio::io::split(node.socket(Access::ReadOnly));
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut replies).await });
    let forward = async {
        let mut chunk = Vec::with_capacity(1 << 16);
        let mut meanwhile = Some(meanwhile);
        while requests.read_buf(&mut chunk).await.unwrap() > 0 {
            if let Some(due) =
                meanwhile.take_if(|_| chunk.windows(method.len()).any(|window| window == method))
            {
                due.await;
            }
            to_server.write_all(&chunk).await.unwrap();
            chunk.clear();
        }
    };
    let run = async {
        work(
            Client::over(stream, &ClientOptions::read_only())
                .await
                .unwrap(),
        )
        .await
    };
    tokio::join!(run, forward).0
}

#[tokio::test]
async fn an_export_that_meets_a_pack_says_so() {
    for (method, allow) in [
        ("sendBlob", false),
        ("sendBlob", true),
        ("iterator_record_next", false),
    ] {
        let node = Node::start();
        let out = tempfile::tempdir().unwrap();
        write_blobs(&node).await;
        write_blobs(&node).await;
        let work = async |client| export(client, out.path(), allow).await;
        let result = interleave(&node, method.as_bytes(), packs(&node), work).await;
        assert!(matches!(result, Err(TransferError::Packed)), "{result:?}");
        assert_eq!(out.path().read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_check_does_not_take_a_pack_for_damage() {
    let node = Node::start();
    write_blobs(&node).await;
    let meanwhile = async { (write_blobs(&node).await, packs(&node).await) };
    let work = async |mut client| check(&mut client, &CheckOptions::default()).await;
    let result = interleave(&node, b"check_blob", meanwhile, work).await;
    assert!(
        matches!(result, Err(TransferError::PackedDuringCheck)),
        "{result:?}"
    );
}

#[tokio::test]
async fn a_round_of_an_export_stays_bounded_when_large_records_follow_small_ones() {
    const LARGE_BYTES: usize = 2 << 20;
    let node = Node::start();
    let mut client = node.client().await;
    // Each record takes two replies. The rounds double, so that after the small records has 32 requests.
    let sizes = [[300 << 10; 16], [LARGE_BYTES; 16]].concat();
    for (oid, size) in (0..).zip(&sizes) {
        let id = client.begin();
        client.store(id, (Oid(oid), Tid::ZERO, &vec![0; *size][..]));
        client.vote(id).await.unwrap();
        client.finish(id).await.unwrap();
    }
    let opened = History::open(&mut client, Tid::ZERO, Tid::MAX).await;
    let mut history = opened.unwrap();
    let mut received = Vec::new();
    while let Some(item) = history.next(&mut client).await.unwrap() {
        let buffered = history.buffered_bytes();
        assert!(buffered <= EXPORT_BYTES + 2 * LARGE_BYTES, "{buffered}");
        if let Item::Record(record) = item {
            received.push(record.data.unwrap().len());
        }
    }
    assert_eq!(received, sizes);
}
