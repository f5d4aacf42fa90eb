//! Bad input costs only the sender's transaction or connection.

use bytes::BytesMut;
use standby_zeo::limits::{ITERATORS_MAX, MESSAGE_BYTES_MAX, METADATA_BYTES_MAX};
use standby_zeo::{Access, ServerOptions};
use standby_zeo_protocol::{Dict, Encoding, Oid, Tid, Value, frame};
use standby_zeo_store::blob_path;
use standby_zeo_transfer::{Client, ClientError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::Node;

const X: Oid = Oid(1);

fn frames(payloads: &[&[u8]]) -> BytesMut {
    let mut out = BytesMut::new();
    for payload in payloads {
        frame::write(&mut out, payload);
    }
    out
}

async fn assert_vote_fails(node: &Node, client: &mut Client, id: i64, expected: &str) {
    let error = client.vote(id).await.unwrap_err();
    assert!(
        matches!(&error, ClientError::Server(raised) if format!("{:?}", raised.data).contains(expected)),
        "{error}"
    );
    assert_eq!(node.reader.last_tid(), Tid::ZERO);
}

#[tokio::test]
async fn garbage_closes_only_its_own_connection() {
    let node = Node::start();
    let mut bystander = node.client().await;
    let id = bystander.begin();
    bystander.store(id, (X, Tid::ZERO, b"data"));
    let call = |method: &str| {
        let mut out = BytesMut::new();
        Encoding::Pickle.request(&mut out, 1_i64, method, ("1", false));
        out
    };
    let registered = |rest: &[u8]| [&frames(&[b"Z5"])[..], &call("register"), rest].concat();
    let too_long = u32::try_from(MESSAGE_BYTES_MAX + 1).unwrap().to_be_bytes();
    let mut stray_store = BytesMut::new();
    Encoding::Pickle.one_way(&mut stray_store, "storea", (X, Tid::ZERO, "data", 1_i64));
    for input in [
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        frames(&[b"Z4"]).to_vec(),
        frames(&[b"Z5", b"salty"]).to_vec(),
        [&frames(&[b"Z5"])[..], &call("get_info")].concat(),
        [&frames(&[b"Z5"])[..], &1_000_000_u32.to_be_bytes()].concat(),
        registered(&too_long),
        registered(&frames(&[b""])),
        registered(&call("shutdown")),
        registered(&stray_store),
    ] {
        let mut socket = node.socket(Access::ReadWrite);
        socket.write_all(&input).await.unwrap();
        let mut rest = Vec::new();
        let closed = tokio::time::timeout(
            std::time::Duration::from_secs(20),
            socket.read_to_end(&mut rest),
        );
        closed
            .await
            .unwrap_or_else(|_| panic!("still open after {}", input.escape_ascii()))
            .unwrap();
    }
    bystander.vote(id).await.unwrap();
    bystander.finish(id).await.unwrap();
}

#[tokio::test]
async fn arguments_of_any_type_get_an_answer() {
    let node = Node::start();
    let mut client = node.client().await;
    let tid = client.commit(&[(X, Tid::ZERO, b"data")]).await.unwrap();
    let values: [Value; 8] = [
        Value::None,
        i64::MIN.into(),
        i64::MAX.into(),
        f64::NAN.into(),
        "text".into(),
        X.into(),
        Tid::MAX.into(),
        Value::List(vec![Value::None]),
    ];
    let methods = "loadBefore loadSerial getTid history undoLog undoInfo record_iternext sendBlob \
                   getInvalidations new_oids iterator_start iterator_next iterator_record_start \
                   iterator_record_next iterator_gc vote tpc_abort register set_client_label";
    for method in methods.split(' ') {
        for (first, second) in values
            .iter()
            .flat_map(|first| values.iter().map(move |second| (first, second)))
        {
            let result = client.call(method, (first, second)).await;
            assert!(
                matches!(result, Ok(_) | Err(ClientError::Server(_))),
                "{method}({first}, {second}): {result:?}"
            );
        }
    }
    assert_eq!(client.last_transaction().await.unwrap(), tid);
}

#[tokio::test]
async fn a_bad_change_fails_the_vote_and_leaves_the_connection_usable() {
    let node = Node::start();
    let mut client = node.client().await;
    let long = "x".repeat(METADATA_BYTES_MAX + 1);
    client.one_way("tpc_begin", (1_i64, "", &long, Dict(&[])));
    client.store(1, (X, Tid::ZERO, b"data"));
    assert_vote_fails(&node, &mut client, 1, "description has 65536 bytes").await;

    let id = client.begin();
    client.store(id, (X, Tid::ZERO, &vec![0; 600_000]));
    client.one_way("storea", ("short", Tid::ZERO, "data", id));
    assert_vote_fails(&node, &mut client, id, "object ID of 8 bytes").await;
    assert_eq!(node.staged_files(), 0);
    client.commit(&[(X, Tid::ZERO, b"data")]).await.unwrap();
}

#[tokio::test]
async fn new_object_may_have_any_empty_serial() {
    let node = Node::start();
    let mut client = node.client().await;
    let id = client.begin();
    let data = Value::Bytes("data".into());
    let serials = [
        Value::None,
        Value::Int(0),
        Value::Bytes("".into()),
        Value::Str("".into()),
    ];
    for (oid, serial) in (1..).zip(&serials) {
        client.one_way("storea", (Oid(oid), serial, &data, id));
    }
    client.vote(id).await.unwrap();
    client.finish(id).await.unwrap();
    for oid in 1..=4 {
        assert!(
            client
                .load_before(Oid(oid), Tid::MAX)
                .await
                .unwrap()
                .is_some()
        );
    }
}

#[tokio::test]
async fn interleaved_blob_uploads_commit_nothing_and_name_the_cure() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let node = Node::with(ServerOptions {
        log_file: Some(log.path().to_owned()),
        ..ServerOptions::default()
    });
    let mut client = node.client().await;
    let id = client.begin();
    client.one_way("storeBlobStart", ());
    client.one_way("storeBlobChunk", (&vec![0_u8; 300_000][..],));
    client
        .store_blob(id, (Oid(2), Tid::ZERO, b"blob"), &b"second"[..])
        .await
        .unwrap();
    client.one_way("storeBlobEnd", (X, Tid::ZERO, "blob", id));
    assert_vote_fails(&node, &mut client, id, "ZEO 5.3").await;
    let logged = std::fs::read_to_string(log.path()).unwrap();
    assert!(logged.contains("ZEO 5.3 or later"), "{logged}");
    assert_eq!(node.staged_files(), 0);
}

#[tokio::test]
async fn a_shared_blob_must_be_a_temporary_file_in_its_directory() {
    let node = Node::with(ServerOptions {
        shared_blob_dir: true,
        ..ServerOptions::default()
    });
    let mut client = node.client().await;
    let path = node.dir.path().join("blobs").join(blob_path(X, Tid::ZERO));
    let directory = path.parent().unwrap();
    std::fs::create_dir_all(directory).unwrap();
    std::fs::write(directory.join("../outside.tmp"), "outside").unwrap();
    std::os::unix::fs::symlink("../outside.tmp", directory.join("link.tmp")).unwrap();
    for (name, expected) in [
        ("../outside.tmp", "ends in .tmp"),
        ("0x01.blob", "ends in .tmp"),
        ("link.tmp", "not a regular file"),
        ("missing.tmp", "cannot read"),
    ] {
        let id = client.begin();
        client.one_way("storeBlobShared", (X, Tid::ZERO, "blob", name, id));
        assert_vote_fails(&node, &mut client, id, expected).await;
    }
    assert!(directory.join("../outside.tmp").exists());
}

#[tokio::test]
async fn abandoned_record_iterators_make_way_and_transaction_iterators_are_limited() {
    let node = Node::start();
    let mut client = node.client().await;
    let tid = client.commit(&[(X, Tid::ZERO, b"data")]).await.unwrap();
    let iterator = client.call("iterator_start", ()).await.unwrap();
    client.call("iterator_next", (&iterator,)).await.unwrap();
    for _ in 0..=ITERATORS_MAX {
        client
            .call("iterator_record_start", (&iterator, tid))
            .await
            .unwrap();
    }
    for _ in 1..ITERATORS_MAX {
        client.call("iterator_start", ()).await.unwrap();
    }
    assert!(
        client
            .call("iterator_start", ())
            .await
            .unwrap_err()
            .is("StorageError")
    );
}
