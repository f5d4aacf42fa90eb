//! Stock clients work with what `kubectl standby connect` prints, also after the primary has gone
//! silent.

use std::process::Stdio;

use rustix::process::Signal;
use serde_json::Value;
use standby_e2e::cluster::cgroup;
use standby_e2e::command::{self, poll_until};
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::interface::Interface;
use standby_e2e::limits::{COMMAND_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::plugin::Plugin;
use standby_venv::Venv;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use crate::runner::TestEnv;

/// Both store the key in their first argument, and print all keys.
const ETCD_CLIENT: &str = r#""$0" put "$1" value && "$0" get "" --prefix --keys-only"#;
const ZODB_CLIENT: &str = "import sys, ZODB, ZODB.config
with ZODB.DB(ZODB.config.storageFromString(sys.argv[2])).transaction() as connection:
    connection.root()[sys.argv[1]] = 'value'
    print(list(connection.root()))";

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let arguments = [
        "connect",
        "db",
        "-n",
        &env.namespace,
        "--port=0",
        "--output=json",
    ];
    let mut plugin = Plugin::of(&env.cluster)?
        .command(&arguments)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut output = BufReader::new(plugin.stdout.take().expect("piped"));
    let mut line = String::new();
    timeout(COMMAND_TIMEOUT, output.read_line(&mut line)).await??;
    let outcome = write_across_failover(&db, &serde_json::from_str(&line)?).await;
    if let Some(pid) = plugin.id() {
        cgroup::signal(pid.cast_signed(), Signal::TERM);
    }
    let status = timeout(COMMAND_TIMEOUT, plugin.wait()).await??;
    outcome.and(ensure(status.success(), || {
        format!("the plugin ended with {status}")
    }))
}

async fn write_across_failover(db: &Database<'_>, connection: &Value) -> Result<()> {
    write(db, connection, "before").await?;
    let epoch = db.status().await?.epoch.unwrap_or_default();
    let _stopped = faults::stop_container(db.cluster, &db.primary().await?, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    let again = async || {
        write(db, connection, "after")
            .await
            .map_err(|error| error.to_string())
    };
    let keys = poll_until("a write to the new primary", FAILOVER_TIMEOUT, again).await?;
    ensure(keys.contains("before") && keys.contains("after"), || {
        format!("keys: {keys}")
    })
}

async fn write(db: &Database<'_>, connection: &Value, key: &str) -> Result<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut client;
    if db.interface == Interface::Etcd {
        let variables = connection["environment"].as_object().into_iter().flatten();
        client = Command::new("sh");
        client
            .args(["-c", ETCD_CLIENT, &db.cluster.programs.text("etcdctl"), key])
            .envs(variables.map(|(name, value)| (name, text(value))));
    } else {
        client = Venv::zeo()?.python().into();
        client.args(["-c", ZODB_CLIENT, key, &text(&connection["zconfig"])]);
    }
    let directory = tempfile::tempdir()?;
    client.current_dir(&directory);
    command::output(client, COMMAND_TIMEOUT).await
}
