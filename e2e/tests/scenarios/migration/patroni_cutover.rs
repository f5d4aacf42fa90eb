//! Patroni moves from etcd by the manual's recipe, and neither demotes nor restarts `PostgreSQL`.
//! The administrator is slow: the leader key expires before Patroni gets its new settings.

use etcd_client::Client;
use standby_e2e::cluster::host::Host;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, COMMAND_TIMEOUT};
use standby_e2e::load::application::Application;
use standby_e2e::manual::{client_example, command};

use super::source::{NAMES, Source};
use super::steps::{cutover, follow};
use crate::runner::TestEnv;
use crate::support::patroni::{MEMBERS, Patroni, key, leadership};

pub async fn run(env: &TestEnv) -> Result<()> {
    let host = env.cluster.host(HOSTS[0]);
    let (mut source, mut patroni) = start_on_etcd(env, host, false).await?;
    let result = Box::pin(migrate(env, host, &mut source, &mut patroni)).await;
    patroni.with_logs(result)
}

async fn migrate(
    env: &TestEnv,
    host: Host,
    source: &mut Source,
    patroni: &mut Patroni,
) -> Result<()> {
    let db = follow(env, source, "").await?;
    let before = leadership(&mut source.client().await?).await?;
    pause(patroni, source).await?;
    cutover(&db, &["--freeze-only", "--yes"]).await?;
    source.kill().await?;
    cutover(&db, &["--yes"]).await?;

    let mut store = db.target().await?.long_timeout_client().await?;
    let now = leadership(&mut store).await?;
    ensure(now == before, || {
        format!("the leader key was {before:?}, and is {now:?}")
    })?;
    for name in ["leader", "members/first", "members/second"] {
        wait_for_key(&store, name, "to expire", |value| value.is_none()).await?;
    }
    patroni.expect_undisturbed().await?;

    db.patch_spec(&serde_json::json!({"relay": {}})).await?;
    db.wait_for_relays().await?;
    let application = Application::new(&db).await?.on_host(&host.node());
    let settings = client_example("Patroni", application.directory())?;
    patroni.restart(&application, &settings).await?;
    resume(patroni, &application, &store).await?;
    patroni.expect_undisturbed().await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    patroni.expect_takeover().await
}

/// Starts etcd, and Patroni as its client on `host`.
pub async fn start_on_etcd(
    env: &TestEnv,
    host: Host,
    use_proxies: bool,
) -> Result<(Source, Patroni)> {
    let mut source = Source::create(env).await?;
    source.application = source.application.on_host(&host.node());
    let members = NAMES.map(|name| format!("{name}:2379")).join(",");
    let store = client_example("Patroni", source.application.directory())?
        .replace("host: db-relay:2379", &format!("hosts: {members}"))
        .replace("use_proxies: true", &format!("use_proxies: {use_proxies}"));
    let patroni = Patroni::start(host, &source.application, &store).await?;
    Ok((source, patroni))
}

pub async fn pause(patroni: &Patroni, source: &Source) -> Result<()> {
    let line = command("migrating-from-etcd.md", "Patroni", "patronictl pause")?;
    patroni.control(&source.application, &line).await?;
    // `--wait` gives up after one `loop_wait`, which is short here.
    wait_for_pause(&source.client().await?, true).await
}

pub async fn resume(patroni: &Patroni, application: &Application, store: &Client) -> Result<()> {
    patroni.wait_for_both(application).await?;
    let line = command("migrating-from-etcd.md", "Patroni", "patronictl resume")?;
    patroni.control(application, &line).await?;
    wait_for_pause(store, false).await
}

async fn wait_for_pause(store: &Client, is_paused: bool) -> Result<()> {
    for member in MEMBERS {
        let name = format!("members/{member}");
        let what = format!("to have pause: {is_paused}");
        wait_for_key(store, &name, &what, |value| {
            value.is_some_and(|config| config.contains(r#""pause":true"#) == is_paused)
        })
        .await?;
    }
    Ok(())
}

async fn wait_for_key(
    store: &Client,
    name: &str,
    what: &str,
    holds: impl Fn(Option<&str>) -> bool,
) -> Result<()> {
    poll_until(&format!("{name} {what}"), COMMAND_TIMEOUT, async || {
        let found = key(&mut store.clone(), name).await;
        let found = found.map_err(|error| error.to_string())?;
        let value = found.as_ref().and_then(|pair| pair.value_str().ok());
        holds(value).then_some(()).ok_or(format!("{value:?}"))
    })
    .await
}
