//! No client locks another out. After each of a seeded sequence of loads, whose clients stay connected but
//! idle, newcomers connect, watch and write unthrottled. Healthy clients keep their watches throughout, and
//! clients that reconnect settle. All share one address, and all but one the user of the loads.

use std::future::ready;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use etcd_client::{
    Client, CompactionOptions, ConnectOptions, DeleteOptions, Permission, Txn, TxnOp, WatchOptions,
    WatchStream,
};
use futures::future::try_join_all;
use futures::{StreamExt as _, stream};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use standby_testkit::overload::{Crowd, Pace, Script};
use standby_testkit::{Cgroup, ClusterSpec, LoopbackCluster, Polling, http};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::{TIMEOUT, logs, node_binary, setting, take_machine, value};

const PASSWORD: &str = "example";
const THROTTLED: &str = r#"standby_node_refusals_total{limit="throttle"}"#;
const REFUSALS: &str = "standby_node_refusals_total";
const EVICTIONS: &str = r#"standby_node_refusals_total{limit="largest_holder"}"#;
const TURNED_AWAY: &str = r#"standby_node_refusals_total{limit="tenant_share"}"#;
/// The prefix that both the healthy and the reconnecting clients watch, so that they have the same size.
const WATCHED: &str = "/watched/";
/// A few hundred more than fit.
const RECONNECTING: usize = 3_200;
/// About twice as many as fit.
const LARGE_CROWD: usize = 4_500;
/// A client that has no answer by then takes its connection for one that is held.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// A lock-out never ends, so this can allow for a busy machine.
const NEWCOMER_TIMEOUT: Duration = Duration::from_mins(1);

enum Load {
    /// One stream takes watchers until it is refused.
    Watchers,
    /// This many connections each send the script, and wait for a number of answers.
    Crowd {
        count: usize,
        script: Script,
        answers: usize,
    },
}

fn loads(token: Option<&str>) -> Vec<(&'static str, Load)> {
    let crowd = |count, script, answers| Load::Crowd {
        count,
        script,
        answers,
    };
    let signed = |script: Script| token.into_iter().fold(script, Script::with_token);
    let header = token.map_or(String::new(), |token| format!("Authorization: {token}\r\n"));
    let json_watch = http::request(
        "POST /v3/watch",
        &header,
        r#"{"create_request":{"key":"eA=="}}"#,
    );
    vec![
        ("leaked watchers", Load::Watchers),
        (
            "JSON watches",
            crowd(2_000, Script::raw(json_watch.as_bytes(), false), 0),
        ),
        (
            "clients without a call",
            crowd(2_500, Script::range("/none/", 1, 0), 0),
        ),
        (
            "past bursts",
            crowd(1_000, signed(Script::range("/none/", 1, 20)), 20),
        ),
        (
            "unfinished puts",
            crowd(500, Script::put("/x", 60_000, 100), 0),
        ),
    ]
}

/// One node in a cgroup of 128 MiB.
struct Node {
    cluster: LoopbackCluster,
    address: String,
    _group: Cgroup,
}

impl Node {
    async fn start() -> Result<Self> {
        let spec = ClusterSpec {
            nodes: 1,
            flags: &["--memory-limit=128Mi", "--bcrypt-cost=4"],
            ..ClusterSpec::default()
        };
        let cluster = LoopbackCluster::start_with(&node_binary(), spec).await?;
        let group = Cgroup::with_memory(128 << 20)?;
        group.add(cluster.node(0).pid().context("the node has exited")?)?;
        Ok(Self {
            address: cluster.node(0).client_address(),
            cluster,
            _group: group,
        })
    }

    async fn metric(&self, name: &str) -> Result<u64> {
        http::metric(&self.cluster.node(0).probe_address(), name).await
    }

    async fn connect(&self, user: Option<&str>) -> Result<Client> {
        let options = user.map(|user| ConnectOptions::new().with_user(user, PASSWORD));
        Ok(Client::connect([&self.address], options).await?)
    }

    /// Enables authentication if there are `users`, and returns a token of the first.
    async fn add_users(&self, users: &[&str]) -> Result<Option<String>> {
        let mut client = self.cluster.client(0).await;
        let Some(first) = users.first() else {
            return Ok(None);
        };
        for &name in users.iter().chain(&["root"]) {
            client.user_add(name, PASSWORD, None).await?;
            client.role_add(name).await?;
            client
                .role_grant_permission(name, Permission::read_write("").with_all_keys())
                .await?;
            client.user_grant_role(name, name).await?;
        }
        client.auth_enable().await?;
        let login = client
            .auth_client()
            .authenticate((*first).to_owned(), PASSWORD.to_owned())
            .await?;
        Ok(Some(login.token().to_owned()))
    }

    /// Runs `load`, and returns what keeps its clients connected. The node may refuse or close any of them.
    async fn run(&self, load: &Load, user: Option<&str>) -> (Option<WatchStream>, Vec<TcpStream>) {
        let Load::Crowd {
            count,
            script,
            answers,
        } = load
        else {
            return (self.leak_watchers(user).await.ok(), Vec::new());
        };
        let open = async |_| {
            let mut socket = TcpStream::connect(&self.address).await.ok()?;
            socket.set_zero_linger().ok()?;
            script.open(&mut socket, *answers).await.ok()?;
            Some(socket)
        };
        let sockets = stream::iter(0..*count)
            .map(|number| timeout(CLIENT_TIMEOUT, open(number)))
            .buffer_unordered(8)
            .take_while(|opened| ready(opened.is_ok()))
            .filter_map(|opened| ready(opened.ok().flatten()));
        (None, sockets.collect().await)
    }

    async fn leak_watchers(&self, user: Option<&str>) -> Result<WatchStream> {
        let mut stream = self.connect(user).await?.watch("leak", None).await?;
        // Long keys fill the memory quickly.
        let key = vec![b'k'; 64 << 10];
        while is_created(&mut stream).await? {
            stream.watch(&*key, None).await?;
        }
        Ok(stream)
    }

    async fn serve_newcomer(&self, user: Option<&str>) -> Result<()> {
        let mut client = self.connect(user).await?;
        let mut stream = client.watch("new", None).await?;
        for number in 0..200 {
            ensure!(
                is_created(&mut stream).await?,
                "watcher {number} is refused"
            );
            stream.watch(format!("new/{number}"), None).await?;
        }
        ensure!(
            is_created(&mut stream).await?,
            "the last watcher is refused"
        );
        let throttled = self.metric(THROTTLED).await?;
        // The node counts a connection only when it begins to throttle it.
        let mut writer = self.connect(user).await?;
        writer.put("new", vec![7; 20_000], None).await?;
        expect_event(&mut stream).await?;
        ensure!(
            self.metric(THROTTLED).await? == throttled,
            "it is throttled"
        );
        // With authentication, `top` needs root's token.
        let top = user.is_none().then_some("/standby/top?millis=100");
        for path in ["/health", "/metrics"].into_iter().chain(top) {
            let response = http::get(&self.address, path).await?;
            ensure!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
        }
        Ok(())
    }

    /// Waits until one newcomer of each of the `users` has been served, twice in a row.
    async fn await_newcomers(&self, users: &[Option<&str>]) -> Result<()> {
        let serve = async || {
            for user in users.repeat(2) {
                timeout(CLIENT_TIMEOUT, self.serve_newcomer(user)).await??;
            }
            anyhow::Ok(())
        };
        let is_served = async || {
            let served = serve().await;
            served.inspect_err(|error| eprintln!("  {error:#}")).is_ok()
        };
        let served = Polling::new(TIMEOUT, 500).until("a newcomer", is_served);
        let served = timeout(NEWCOMER_TIMEOUT, Box::pin(served)).await;
        served.context("a newcomer is locked out")?
    }

    /// Returns the watch of a client that has one connection like those of a crowd, and has written on it.
    /// Only the time of its arrival tells it from an evicted one, so it may have to retry.
    async fn await_small_newcomer(&self, user: Option<&str>) -> Result<WatchStream> {
        let serve = async || {
            let mut client = self.connect(user).await?;
            let prefix = WatchOptions::new().with_prefix();
            let mut events = client.watch("/another/", Some(prefix)).await?;
            ensure!(is_created(&mut events).await?);
            client.put("/another/", "", None).await?;
            expect_event(&mut events).await.map(|()| events)
        };
        let attempt = async || {
            let served = timeout(CLIENT_TIMEOUT, serve()).await;
            let served = served.unwrap_or_else(|elapsed| Err(elapsed.into()));
            Ok(served.inspect_err(|error| eprintln!("  {error:#}")).ok())
        };
        Polling::new(NEWCOMER_TIMEOUT, 500)
            .find("a newcomer", attempt)
            .await
    }

    /// Waits until hardly any client is disconnected any more, after some have been.
    async fn await_calm(&self) -> Result<()> {
        let evictions =
            async || anyhow::Ok(self.metric(EVICTIONS).await? + self.metric(TURNED_AWAY).await?);
        let is_calm = async || {
            let before = evictions().await?;
            sleep(Duration::from_secs(5)).await;
            Ok((before > 0 && evictions().await? - before < 25).then_some(()))
        };
        let calm = Polling::new(NEWCOMER_TIMEOUT, 100).find("calm", is_calm);
        calm.await.context("clients keep displacing each other")
    }

    /// Runs `work` beside a client of `user` that reads regularly, and must keep its watch.
    async fn beside_healthy_client(
        &self,
        user: Option<&str>,
        work: impl AsyncFnOnce(&Client) -> Result<()>,
    ) -> Result<()> {
        let mut client = self.connect(user).await?;
        let prefix = WatchOptions::new().with_prefix();
        let mut events = client.watch(WATCHED, Some(prefix)).await?;
        ensure!(is_created(&mut events).await?);
        let reads = async {
            loop {
                // It may be refused, or time out.
                let _ = client.kv_client().get("healthy", None).await;
                sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            outcome = Box::pin(work(&client)) => outcome?,
            message = events.message() => bail!("the healthy watch ended: {message:?}"),
            () = reads => {}
        }
        client.put(WATCHED, "", None).await?;
        expect_event(&mut events).await
    }

    async fn check_loads(&self, users: &[&str], rng: &mut StdRng) -> Result<()> {
        let mut loads = loads(self.add_users(users).await?.as_deref());
        loads.shuffle(rng);
        let users = or_anonymous(users);
        // This one makes no call during a load.
        let mut modest = self.connect(users[0]).await?;
        let mut events = modest.watch("modest", None).await?;
        ensure!(is_created(&mut events).await?);
        let run_loads = async |client: &Client| {
            let mut idle = Vec::new();
            for (name, load) in loads {
                eprintln!("users {users:?}: {name}");
                let run = timeout(TIMEOUT, self.run(&load, users[0]));
                idle.push(run.await.context(name)?);
                // Growing keys take what the load has left. Their puts may be refused meanwhile.
                let has_keys = async || store_keys(client, name, 4_000, 6 << 20).await.is_ok();
                Polling::new(TIMEOUT, 200)
                    .until("the keys", has_keys)
                    .await?;
                self.await_newcomers(&users).await.context(name)?;
                modest.put("modest", "", None).await?;
                expect_event(&mut events).await.context(name)?;
            }
            Ok(())
        };
        self.beside_healthy_client(users[0], run_loads).await?;
        ensure!(self.metric(REFUSALS).await? > 0, "the loads met no limit");
        Ok(())
    }

    async fn check_reconnecting(&self, users: &[&str]) -> Result<()> {
        let token = self.add_users(users).await?;
        let script = Script::watch(WATCHED, 0, 1);
        let script = token
            .as_deref()
            .into_iter()
            .fold(script, Script::with_token);
        let users = or_anonymous(users);
        let settle = async |_: &Client| {
            let mut crowd = Crowd::default();
            // Each step is small, so that the healthy client is never the longest idle one.
            for _ in 0..RECONNECTING / 100 {
                crowd.add(&self.address, &script, Pace::Greedy, 100);
                sleep(Duration::from_millis(100)).await;
            }
            self.await_calm().await?;
            let watchers = self.metric("etcd_debugging_mvcc_watcher_total").await?;
            let evictions = self.metric(EVICTIONS).await?;
            eprintln!("users {users:?}: {watchers} watchers after {evictions} evictions");
            ensure!(watchers > 1_500, "only {watchers} clients are served");
            let mut newcomers = Vec::new();
            for user in users.repeat(3) {
                newcomers.push(self.await_small_newcomer(user).await?);
            }
            Ok(())
        };
        self.beside_healthy_client(users[0], settle).await
    }
}

fn or_anonymous<'a>(users: &[&'a str]) -> Vec<Option<&'a str>> {
    if users.is_empty() {
        return vec![None];
    }
    users.iter().copied().map(Some).collect()
}

async fn is_created(stream: &mut WatchStream) -> Result<bool> {
    let response = stream.message().await?.context("the watch ended")?;
    Ok(response.created() && !response.canceled())
}

async fn expect_event(stream: &mut WatchStream) -> Result<()> {
    let response = timeout(TIMEOUT, stream.message()).await??;
    ensure!(!response.context("the watch ended")?.events().is_empty());
    Ok(())
}

/// Stores keys of `length` that take `bytes` by the manual's rule. They go to `prefix/0` to `prefix/7` in turn.
async fn store_keys(client: &Client, prefix: &str, length: usize, bytes: usize) -> Result<()> {
    for batch in 0..bytes / (78 + length * 4 / 3) / 128 {
        let names = value(batch as u64, 8 * 128);
        let puts = names.chunks(8).enumerate().map(|(at, name)| {
            let mut key = [format!("{prefix}/{}", at % 8).as_bytes(), name].concat();
            key.resize(length, b'k');
            TxnOp::put(key, "", None)
        });
        let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
        client.kv_client().txn(txn).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_is_served_after_any_load() -> Result<()> {
    let _machine = take_machine().await?;
    let mut rng = StdRng::seed_from_u64(setting("OVERLOAD_SEED", 1)?);
    for users in [&["noisy", "quiet"][..], &["only"], &[]] {
        let node = Node::start().await?;
        let outcome = Box::pin(node.check_loads(users, &mut rng)).await;
        outcome.inspect_err(|_| logs::keep("node", &node.cluster.node(0).log()))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_reconnect_settle() -> Result<()> {
    let _machine = take_machine().await?;
    for users in [&[][..], &["noisy", "quiet"]] {
        let node = Node::start().await?;
        let outcome = Box::pin(node.check_reconnecting(users)).await;
        outcome.inspect_err(|_| logs::keep("node", &node.cluster.node(0).log()))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute; runs with --full"]
async fn newcomers_are_served_beside_a_large_crowd_of_their_address() -> Result<()> {
    let _machine = take_machine().await?;
    let node = Node::start().await?;
    let check = async |_: &Client| {
        let mut crowd = Crowd::default();
        for _ in 0..LARGE_CROWD / 100 {
            crowd.add(
                &node.address,
                &Script::watch(WATCHED, 0, 1),
                Pace::Greedy,
                100,
            );
            sleep(Duration::from_millis(100)).await;
        }
        node.await_calm().await?;
        let started = Instant::now();
        let newcomers = try_join_all((0..10).map(|_| node.await_small_newcomer(None))).await?;
        let (served, time) = (newcomers.len(), started.elapsed());
        node.await_calm().await?;
        let watchers = node.metric("etcd_debugging_mvcc_watcher_total").await?;
        let evictions = node.metric(EVICTIONS).await?;
        eprintln!(
            "{served} newcomers in {time:.1?}; {watchers} watchers after {evictions} evictions"
        );
        ensure!(watchers > 1_300, "only {watchers} clients are served");
        Ok(())
    };
    let outcome = Box::pin(node.beside_healthy_client(None, check)).await;
    outcome.inspect_err(|_| logs::keep("node", &node.cluster.node(0).log()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute; runs with --full"]
async fn no_newcomer_is_held_beside_a_crowd_that_gives_up_on_silent_connections() -> Result<()> {
    let _machine = take_machine().await?;
    let node = Node::start().await?;
    let mut crowd = Crowd::with_connect_timeout(CLIENT_TIMEOUT);
    let script = Script::watch(WATCHED, 0, 1);
    for _ in 0..LARGE_CROWD / 100 {
        crowd.add(&node.address, &script, Pace::Greedy, 100);
        sleep(Duration::from_millis(200)).await;
    }
    node.await_calm().await?;
    // They arrive throughout one cycle of the crowd, and get one attempt each.
    for number in 0..10 {
        let write = async { anyhow::Ok(node.connect(None).await?.put("new", "", None).await?) };
        let written = timeout(CLIENT_TIMEOUT, write).await;
        written.with_context(|| format!("newcomer {number}"))??;
        sleep(CLIENT_TIMEOUT / 10).await;
    }
    node.await_small_newcomer(None).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_different_lengths_reuse_each_others_memory() -> Result<()> {
    let _machine = take_machine().await?;
    let node = Node::start().await?;
    let mut client = node.cluster.client(0).await;
    let mut free_bytes = 30 << 20;
    for length in [1_700, 1_200, 850, 600, 420] {
        store_keys(&client, &length.to_string(), length, free_bytes).await?;
        let most = DeleteOptions::new().with_range(format!("{length}/8"));
        client.delete(format!("{length}/1"), Some(most)).await?;
        let put = client.put("last", "", None).await?;
        let revision = put.header().context("no header")?.revision();
        client
            .compact(revision, Some(CompactionOptions::new().with_physical()))
            .await?;
        free_bytes -= free_bytes / 8;
    }
    let is_relaxed = async || {
        let pressure = node.metric("standby_etcd_memory_pressure").await?;
        Ok((pressure == 0).then_some(()))
    };
    Polling::new(NEWCOMER_TIMEOUT, 100)
        .find("the end of the pressure", is_relaxed)
        .await
}
