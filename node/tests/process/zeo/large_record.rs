//! A record that is too large for the node's memory limit.

use std::process::Command;

use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::{Client, ClientError};
use tokio::process::Child;

use super::client::Zeo;
use super::standalone::{start, terminate};
use crate::support::binary;
use crate::workload::Workload as _;

const LISTEN: &str = "--client-listen=127.0.0.1:0";
const SMALL: &[u8] = b"capp\nPage\n.N.";

fn peak_bytes(node: &Child) -> usize {
    status_bytes(node, "VmHWM:")
}

fn status_bytes(node: &Child, field: &str) -> usize {
    let path = format!("/proc/{}/status", node.id().expect("the node is running"));
    let status = std::fs::read_to_string(path).expect("its status");
    let mut words = status.split_whitespace().skip_while(|word| *word != field);
    let kib: usize = words.nth(1).expect("the field").parse().expect("a number");
    kib << 10
}

fn assert_names_the_record(error: &str) {
    let has_cause = error.contains("raise the memory limit");
    assert!(
        has_cause && error.contains(&Oid::ROOT.to_string()),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_above_a_lowered_limit_fails_by_name_and_is_never_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let length = (80_u32 << 20).to_le_bytes();
    let large = [&b"capp\nPage\n.B"[..], &length, &vec![7; 80 << 20], b"."].concat();
    let (node, address) = start(&data, &[LISTEN, "--memory-limit=1Gi"]).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    let before = client.commit(&[(Oid(1), Tid::ZERO, SMALL)]).await.unwrap();
    let tid = client
        .commit(&[(Oid::ROOT, Tid::ZERO, &large)])
        .await
        .unwrap();
    terminate(node).await;

    // A pack reads it at both limits, and a client only at the higher one.
    for (limit, is_loaded) in [
        ("--memory-limit=256Mi", true),
        ("--memory-limit=200Mi", false),
    ] {
        let (node, address) = start(&data, &[LISTEN, limit]).await;
        let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
        assert_eq!(client.load(Oid::ROOT).await.is_ok(), is_loaded, "{limit}");
        let dry_run = (0_u32, true, false);
        client.call("pack_days", dry_run).await.unwrap();
        terminate(node).await;
    }

    let (node, address) = start(&data, &[LISTEN, "--memory-limit=128Mi"]).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    let idle_bytes = peak_bytes(&node);
    for error in [
        client.load(Oid::ROOT).await.err(),
        client.call("loadSerial", (Oid::ROOT, tid)).await.err(),
        client.call("record_iternext", (Value::None,)).await.err(),
    ] {
        assert_names_the_record(&error.expect("the read fails").to_string());
    }
    let run = |line: &str| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).args(["--server", &address]);
        command.current_dir(dir.path()).output().unwrap()
    };
    for line in ["export out.fs --skip-damaged", "pack --days 0"] {
        let output = run(line);
        assert!(!output.status.success(), "{line}");
        assert_names_the_record(&String::from_utf8_lossy(&output.stderr));
    }
    // A returning client drops its cache, and so can connect.
    assert!(
        client
            .call("getInvalidations", (before,))
            .await
            .unwrap()
            .is_none()
    );

    let stores = [(Oid(2), Tid::ZERO, &large[..]), (Oid(1), before, b"lost")];
    let refusal = client.commit(&stores).await.unwrap_err().to_string();
    assert!(refusal.contains("raise the memory limit"), "{refusal}");
    let name = format!("object {} of class app.Page", Oid(2));
    assert!(refusal.contains(&name), "{refusal}");
    assert_eq!(client.load(Oid(1)).await.unwrap().unwrap().data, SMALL);

    // A pack removes a replaced revision without reading it.
    client.commit(&[(Oid::ROOT, tid, SMALL)]).await.unwrap();
    for line in ["pack --days 0", "export out.fs"] {
        let output = run(line);
        assert!(output.status.success(), "{output:?}");
    }
    assert!(peak_bytes(&node) < idle_bytes + large.len() / 2);
}

/// Undoes the transactions at these places of the undo log, which begins with the newest, in one commit.
async fn undo(client: &mut Client, places: &[usize]) -> Result<Tid, ClientError> {
    let log = client.call("undoLog", (0_u32, 20_u32)).await?;
    let id = client.begin();
    for place in places {
        let entry = &log.as_slice().expect("a list")[*place];
        client.one_way("undoa", (entry.get("id").expect("an ID"), id));
    }
    client.call("vote", (id,)).await?;
    client.finish(id).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_of_the_largest_record_fits_the_limit_and_that_of_a_larger_one_fails_by_name() {
    const LIMIT_BYTES: usize = 256 << 20;
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let record = |byte| [SMALL, &vec![byte; 60 << 20]].concat();
    let (node, address) = start(&data, &[LISTEN, "--memory-limit=256Mi"]).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    let mut serial = Tid::ZERO;
    for byte in 1..=3 {
        let stores = [(Oid::ROOT, serial, &record(byte)[..])];
        serial = client.commit(&stores).await.unwrap();
    }
    terminate(node).await;

    let (node, address) = start(&data, &[LISTEN, "--memory-limit=200Mi"]).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    assert_names_the_record(&undo(&mut client, &[0]).await.unwrap_err().to_string());
    terminate(node).await;

    let (node, address) = start(&data, &[LISTEN, "--memory-limit=256Mi"]).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    // The undone state is compared with the transaction's own change, and then with a later revision.
    undo(&mut client, &[0, 1]).await.unwrap();
    undo(&mut client, &[0]).await.unwrap();
    undo(&mut client, &[2]).await.unwrap();
    // The kernel can reclaim the pages of the binary, which is large in a test build.
    let peak_bytes = peak_bytes(&node) - status_bytes(&node, "RssFile:");
    eprintln!("the undos took {} MiB", peak_bytes >> 20);
    assert!(peak_bytes < LIMIT_BYTES, "{peak_bytes}");
    assert!(client.load(Oid::ROOT).await.unwrap().unwrap().data == record(2));
}
