//! The self-test's agent notices lost writes.

use std::net::SocketAddr;
use std::process::Stdio;

use etcd_client::{Client, GetOptions};
use serde_json::{Value, json};
use standby_diagnosis::selftest::{Request, Target};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use crate::support::{binary, client, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_and_a_changed_write_count_as_lost() {
    let cluster = start::<Client>(2).await;
    let mut command = Command::new(binary());
    command
        .args(["selftest", "agent"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut agent = command.kill_on_drop(true).spawn().unwrap();
    let mut answers = BufReader::new(agent.stdout.take().unwrap()).lines();
    let mut ask = async |request: Request| -> Value {
        let line = format!("{}\n", json!(request));
        agent
            .stdin
            .as_mut()
            .unwrap()
            .write_all(line.as_bytes())
            .await
            .unwrap();
        let answer = answers.next_line().await.unwrap().unwrap();
        serde_json::from_str::<Result<Value, String>>(&answer)
            .unwrap()
            .unwrap()
    };
    let address: SocketAddr = cluster.node(0).client_address().parse().unwrap();
    let target = Target {
        host: address.ip().to_string(),
        port: address.port(),
        is_zeo: false,
        credentials: None,
        is_relayed: true,
        member_ports: Vec::new(),
    };
    ask(Request::StartLoad(target)).await;
    ask(Request::Measure(3)).await;

    let mut other: Client = client(&cluster, 0).await;
    let written = other
        .get("/selftest/", Some(GetOptions::new().with_prefix()))
        .await
        .unwrap();
    other.delete(written.kvs()[0].key(), None).await.unwrap();
    other
        .put(written.kvs()[1].key(), "changed", None)
        .await
        .unwrap();
    ask(Request::Measure(1)).await;
    assert_eq!(ask(Request::ReadBack).await["lost"], 2);
}
