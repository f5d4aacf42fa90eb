//! Export and pack of a damaged database that has no other copy.

use std::fs;

use standby_zeo_protocol::datafs::{Record, Transaction};
use standby_zeo_protocol::{Oid, Tid};

use super::{History, Workspace};
use crate::damage::damage_record;
use crate::zeo::standalone::start;

/// The root and object 1, each with a draft and a final revision.
fn history() -> History {
    let transaction = |(number, name): (u64, &str)| {
        let record = |oid: Oid| {
            let data = Some(format!("capp\nPage\n.V{name} of {}\n.", oid.0).into());
            let data_txn = None;
            (
                oid,
                Record {
                    oid,
                    data,
                    data_txn,
                },
            )
        };
        let header = Transaction {
            tid: Tid(Tid::from_unix(1e9).0 + number),
            description: format!("save the {name}").into(),
            ..Transaction::default()
        };
        (header, (0..2).map(Oid).map(record).collect())
    };
    (1..).zip(["draft", "final"]).map(transaction).collect()
}

fn only_copy(damaged: &[&str]) -> Workspace {
    let workspace = Workspace::new();
    workspace.write("Data.fs", &history());
    workspace
        .run("import Data.fs --data-dir data")
        .expect("imported");
    // The repaired log begins after the state, so it cannot rebuild that.
    fs::remove_dir_all(workspace.path("data/log")).expect("remove the log");
    let refusal = workspace
        .run("export out.fs --data-dir data")
        .expect_err("the log is missing");
    assert!(refusal.contains("standby-node repair"), "{refusal}");
    let repaired = workspace.run("repair --data-dir data --accept-data-loss");
    repaired.expect("repaired");
    for text in damaged {
        damage_record(&workspace.path("data"), text);
    }
    workspace
}

#[test]
fn an_export_skips_damage_only_on_request_and_lists_it() {
    for (text, effect) in [
        (
            "save the draft",
            "out of the history: cannot read the metadata",
        ),
        ("draft of 0", "the current state is whole"),
        (
            "final of 0",
            "current state: cannot read object 0x0000000000000000",
        ),
    ] {
        let workspace = only_copy(&[text]);
        let error = workspace.run("export out.fs --data-dir data").unwrap_err();
        assert!(error.contains("--skip-damaged"), "{error}");
        let said = workspace.run("export out.fs --data-dir data --skip-damaged");
        let said = said.unwrap();
        assert!(
            said.contains("incomplete") && said.contains(effect),
            "{said}"
        );
        let mut expected = history();
        match text {
            "draft of 0" => _ = expected[0].1.remove(&Oid::ROOT),
            "final of 0" => _ = expected[1].1.remove(&Oid::ROOT),
            _ => expected[0].0.description = "The metadata of this transaction was lost.".into(),
        }
        assert_eq!(workspace.history("out.fs"), expected);
    }
}

#[tokio::test]
async fn a_pack_removes_a_damaged_old_revision_and_outlives_a_damaged_current_one() {
    for (text, is_old) in [("draft of 0", true), ("final of 0", false)] {
        let workspace = only_copy(&[text]);
        let flags = ["--client-listen=127.0.0.1:0"];
        for _ in 0..2 {
            let (mut node, address) = start(&workspace.path("data"), &flags).await;
            let packed = workspace.run(&format!("pack --days 0 --server {address}"));
            assert_eq!(packed.is_ok(), is_old, "{packed:?}");
            assert!(
                packed
                    .err()
                    .is_none_or(|error| error.contains("--skip-damaged"))
            );
            assert!(node.try_wait().unwrap().is_none());
            node.kill().await.unwrap();
        }
        let exported = workspace.run("export out.fs --data-dir data");
        assert_eq!(exported.is_ok(), is_old, "{exported:?}");
    }
}
