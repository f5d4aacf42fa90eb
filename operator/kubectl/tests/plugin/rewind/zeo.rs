//! Previews of a ZEO database from its backups, against scripted nodes.

use bytes::{Bytes, BytesMut};
use standby_zeo_protocol::{Call, Decoder, Encoding, Message, Oid, Tid, Value as Python, frame};

use super::*;

/// A database whose every transaction has rewritten its only object.
#[derive(Clone, Copy)]
struct Database {
    packed: u64,
    transactions: &'static [u64],
}

/// The backup, restored up to the mistake.
const COPY: Database = Database {
    packed: 0,
    transactions: &[0x10, 0x20],
};

impl Database {
    /// `unread` holds the transactions of the last iterator.
    fn answer(self, call: &Call, unread: &mut Vec<Tid>) -> Python {
        let tids = || self.transactions.iter().copied().map(Tid);
        let tid = |at: usize| call.args[at].as_tid().unwrap_or(Tid::MAX);
        let data = |tid: Tid| Python::Bytes(tid.to_string().into());
        let header = |tid: Tid| {
            let (user, extension) = (Python::Bytes(Bytes::new()), Python::dict([]));
            Python::Tuple(vec![tid.into(), " ".into(), user, data(tid), extension])
        };
        let record = |tid| {
            Python::Tuple(vec![
                Oid::ROOT.into(),
                Python::from(tid),
                data(tid),
                Python::None,
            ])
        };
        let packed = ("packed", Tid(self.packed).into());
        match &call.method[..] {
            b"get_info" => Python::dict([packed, ("batches", true.into())]),
            b"history_status" => {
                let flags = ["packing", "compacting", "importing", "holes"];
                let flags = flags.map(|flag| (flag, false.into())).into_iter();
                Python::dict(flags.chain([packed, ("last", tids().max().into())]))
            }
            b"loadBefore" => {
                let found = tids().rfind(|found| *found < tid(1));
                let revision = |tid| Python::Tuple(vec![data(tid), tid.into(), Python::None]);
                found.map_or(Python::None, revision)
            }
            b"iterator_start" => {
                *unread = tids()
                    .filter(|found| (tid(0)..=tid(1)).contains(found))
                    .collect();
                Python::Int(1)
            }
            b"iterator_next" => unread.first().copied().map_or(Python::None, header),
            b"iterator_record_next" if unread.is_empty() => Python::None,
            b"iterator_record_next" => Python::List(
                unread
                    .drain(..)
                    .flat_map(|tid| [header(tid), record(tid)])
                    .collect(),
            ),
            _ => tids().max().into(),
        }
    }

    async fn serve(self, mut stream: TcpStream) -> std::io::Result<()> {
        let (mut input, mut output, mut unread) = (BytesMut::new(), BytesMut::new(), Vec::new());
        frame::write(&mut output, b"Z5");
        loop {
            stream.write_all_buf(&mut output).await?;
            if stream.read_buf(&mut input).await? == 0 {
                return Ok(());
            }
            while let Some(frame) = frame::split(&mut input, 1000).expect("a short message") {
                if let Ok(Message::Call(call)) = Decoder::new(Encoding::Pickle).decode(&frame) {
                    Encoding::Pickle.reply(&mut output, &call.id, self.answer(&call, &mut unread));
                }
            }
        }
    }

    /// Starts a node, and returns the branch of kubectl's script that forwards to it.
    async fn start(self, pod: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(self.serve(stream));
            }
        });
        format!(r#"*pod/{pod}*) echo "Forwarding from {address} -> 8100"; exec sleep 60;;"#)
    }
}

/// Previews a rewind of `db`, beside which are its restored copy `own` and the unrelated `other`.
async fn preview(db: Database, flags: &str) -> Value {
    let zeo = |name: &str, status: Value| {
        cluster(
            &json!({"metadata": {"name": name}, "spec": {"interface": "Zeo"}, "status": status}),
        )
    };
    let server = Server::with(&[
        zeo("db", json!({"backup": backed_up()["status"]["backup"]})),
        zeo("own", json!({"primary": "copy-1", "restoredFrom": "beef"})),
        zeo(
            "other",
            json!({"primary": "copy-1", "restoredFrom": "f00d"}),
        ),
    ]);
    let scratch = json!({"status": {"primary": "copy-1", "conditions": ready()}});
    server.with_state(|state| state.on_create = Some(scratch));
    let (db, copy) = (db.start("db-2").await, COPY.start("copy-1").await);
    let mut client = server.client();
    client.kubectl.program = "sh".into();
    let script = format!(r#"case "$*" in {db} {copy} esac"#);
    client.kubectl.flags = ["-c", &script, "kubectl", "--context", "a b"]
        .map(Into::into)
        .into();
    let arguments = parse(&format!("db -q -o json {flags}")).expect("the command line is valid");
    let mut printed = Vec::new();
    let mut output = Output::to(arguments.global.output, &mut printed);
    let done = execute(&client, arguments.verb, &mut output).await;
    done.expect("the preview succeeds");
    serde_json::from_slice(&printed).expect("JSON")
}

const PACKED: Database = Database {
    packed: 0x50,
    transactions: &[0x90],
};

#[tokio::test]
async fn a_preview_after_a_pack_lists_the_mistake_and_says_what_it_lacks() {
    let document = preview(PACKED, "--before 20").await;
    let listed = |at: usize| document["transactions"][at]["tid"].clone();
    assert_eq!(
        [listed(0), listed(1)],
        [0x20, 0x90].map(|tid| Tid(tid).to_string())
    );
    let warning = document["warnings"][0].as_str().unwrap();
    assert!(warning.contains("incomplete, because a pack"), "{warning}");
    assert_eq!(
        document["apply"],
        "kubectl standby rewind shop/db --before 0x0000000000000020 --context='a b' --apply \
         --cluster shop/db"
    );
}

#[tokio::test]
async fn a_copy_from_the_clusters_own_backups_is_never_another_database() {
    for (flags, is_unrelated) in [
        ("--before 20", false),
        ("--from own", false),
        ("--from other", true),
    ] {
        let warnings = preview(PACKED, flags).await["warnings"].to_string();
        assert_eq!(
            warnings.contains("another database"),
            is_unrelated,
            "{flags}: {warnings}"
        );
    }
}

#[tokio::test]
async fn a_transaction_that_only_a_predecessor_has_is_read_from_the_backups() {
    let taken_back = Database {
        packed: 0,
        transactions: &[0x10, 0x90],
    };
    let document = preview(taken_back, "--before 20").await;
    assert!(document["from"].as_str().unwrap().contains("/db-rewind-"));
    assert_eq!(document["counts"]["update"], 1);
    assert_eq!(document["warnings"], json!([]));
}
