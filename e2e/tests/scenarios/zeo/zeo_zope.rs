//! A Zope site runs on the cluster with the configuration that `kubectl standby status` prints. Its
//! front page is edited in a browser before and after a failover, without restarting Zope.

use std::time::Duration;

use serde_json::Value;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::load::zeo::zope::ZopeSite;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;

/// Includes installing Zope if it is not cached.
pub const TIMEOUT: Duration = Duration::from_mins(10);
const BEFORE: &str = "Edited before the failover";
const AFTER: &str = "Edited after the failover";

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let mut site = ZopeSite::create(&db, &printed_zconfig(env).await?).await?;
    site.start().await?;
    expect_heading(&site.set_heading(BEFORE).await?, BEFORE)?;

    let epoch = db.status().await?.epoch.unwrap_or(0);
    faults::kill_container(&env.cluster, &db.primary().await?, NODE_CONTAINER)?;
    let failover = db.wait_for_failover_after(epoch).await?;
    ensure(failover.from != failover.to, || format!("{failover:?}"))?;
    expect_heading(&site.heading().await?, BEFORE)?;
    expect_heading(&site.set_heading(AFTER).await?, AFTER)?;

    // A new process can only have the page from the cluster.
    site.start().await?;
    expect_heading(&site.heading().await?, AFTER)
}

/// The read-write ZConfig snippet. JSON delimits it, and the text output must have the same lines.
async fn printed_zconfig(env: &TestEnv) -> Result<String> {
    let plugin = Plugin::of(&env.cluster)?;
    let status = ["status", "db", "-n", &env.namespace];
    let text = plugin.text(&status).await?;
    let json = plugin.json::<Value>(&status).await?;
    let mut snippets = json["clients"].as_array().into_iter().flatten();
    let snippet = snippets.find(|one| one["format"] == "ZConfig" && one["readOnly"] == false);
    let snippet = snippet.and_then(|one| one["text"].as_str());
    snippet
        .filter(|snippet| snippet.lines().all(|line| text.contains(line)))
        .map(String::from)
        .ok_or_else(|| Error::Unexpected(format!("no ZConfig in {text}\n{}", json["clients"])))
}

fn expect_heading(shown: &str, wanted: &str) -> Result<()> {
    ensure(shown == wanted, || {
        format!("the browser shows {shown:?} instead of {wanted:?}")
    })
}
