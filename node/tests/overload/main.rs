//! Runs three nodes, each in a cgroup of 256 MiB, under random mixes of stalled, slow and greedy
//! clients, up to the documented numbers of connections and watchers. No node may be killed, and a
//! well-behaved client and a slow one must get the right results. It needs root.
//! [`ordinary`] checks the opposite: that no limit stops an ordinary load. [`pool`] checks both on etcd
//! nodes that are full of keys, and [`lock_out`] that they still serve new clients. [`largest`] takes each
//! call to the largest input that the limits allow.
//!
//! | Variable | Meaning |
//! |---|---|
//! | `OVERLOAD_SEED` | Another seed than 1. It fixes the mixes, but not the timing. |
//! | `OVERLOAD_SECONDS` | The duration for each interface |
//! | `OVERLOAD_NODE` | Another `standby-node` binary |

mod cgroup_v2;
mod etcd;
mod largest;
mod lock_out;
mod logs;
mod ordinary;
mod pool;
mod zeo;

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::{Resource, getrlimit, setrlimit};
use standby_testkit::overload::{Crowd, Pace, Script};
use standby_testkit::{Cgroup, ClusterSpec, Interface, LoopbackCluster, peak_mib};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

const LIMIT_MIB: u64 = 256;
/// ZEO allows 2,048 under this limit. The rest is for the checked clients.
const CONNECTIONS: usize = 2_030;
const DEFAULT_SECONDS: u64 = 25;
const ROUND: Duration = Duration::from_secs(5);
/// Timeout for a step of a checked client.
const TIMEOUT: Duration = Duration::from_mins(2);

/// A kind of client, and how many of it may run at once.
struct Kind {
    name: &'static str,
    script: Script,
    count_max: usize,
    /// Whether only the primary serves it.
    writes: bool,
}

impl Kind {
    const fn reader(name: &'static str, script: Script) -> Self {
        Self {
            name,
            script,
            count_max: CONNECTIONS,
            writes: false,
        }
    }

    fn writer(name: &'static str, script: Script, count_max: usize) -> Self {
        Self {
            count_max,
            writes: true,
            ..Self::reader(name, script)
        }
    }
}

/// An interface's data and checked clients.
trait Database: Sized {
    const INTERFACE: Interface;

    /// Writes the data that the kinds read. The first kind overloads a node that has no budget.
    async fn prepare(cluster: &LoopbackCluster) -> Result<(Self, Vec<Kind>)>;

    /// The address at which a follower serves clients.
    fn follower_address(cluster: &LoopbackCluster) -> String;

    /// One write of the well-behaved client, which also checks its read and its notification.
    async fn step(&mut self) -> Result<()>;

    /// Reads something large at `address`. It may be disconnected, but must get nothing wrong.
    /// Returns whether it was served.
    async fn read_large(address: &str) -> Result<bool>;

    /// Checks that a node has every write of the well-behaved client.
    async fn check_copy(&self, cluster: &LoopbackCluster, at: usize) -> Result<()>;
}

/// Bytes that differ by `key` and by position.
fn value(key: u64, size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    StdRng::seed_from_u64(key).fill(&mut bytes[..]);
    bytes
}

fn setting(name: &str, default: u64) -> Result<u64> {
    let given = std::env::var(name).map_or(Ok(default), |text| text.parse());
    given.with_context(|| format!("{name} must be a whole number"))
}

/// Raises the limit on open files, and waits for the other tests, because each needs all of a small
/// machine.
async fn take_machine() -> Result<MutexGuard<'static, ()>> {
    static MACHINE: Mutex<()> = Mutex::const_new(());
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    Ok(MACHINE.lock().await)
}

fn node_binary() -> PathBuf {
    let given = std::env::var_os("OVERLOAD_NODE");
    given.map_or(env!("CARGO_BIN_EXE_standby-node").into(), PathBuf::from)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_client_takes_a_node_down() -> Result<()> {
    let _machine = take_machine().await?;
    let etcd = Box::pin(run::<etcd::Etcd>()).await;
    eprintln!("\netcd: {etcd:?}");
    let zeo = Box::pin(run::<zeo::Zeo>()).await;
    ensure!(etcd.is_ok() && zeo.is_ok(), "etcd: {etcd:?}\nZEO: {zeo:?}");
    Ok(())
}

async fn run<D: Database>() -> Result<()> {
    let groups = (0..3).map(|_| Cgroup::with_memory(LIMIT_MIB << 20));
    let groups = groups.collect::<Result<Vec<_>>>()?;
    let spec = ClusterSpec {
        interface: D::INTERFACE,
        nodes: 3,
        flags: &[&format!("--memory-limit={LIMIT_MIB}Mi")],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(&node_binary(), spec).await?;
    let outcome = Box::pin(run_mixes::<D>(&cluster, &groups)).await;
    outcome.inspect_err(|_| logs::keep_all(&cluster))
}

async fn run_mixes<D: Database>(cluster: &LoopbackCluster, groups: &[Cgroup]) -> Result<()> {
    let seconds = Duration::from_secs(setting("OVERLOAD_SECONDS", DEFAULT_SECONDS)?);
    let mut rng = StdRng::seed_from_u64(setting("OVERLOAD_SEED", 1)?);
    let pids = (0..3).map(|at| cluster.node(at).pid().context("a node has exited"));
    let pids = pids.collect::<Result<Vec<_>>>()?;
    for (group, pid) in groups.iter().zip(&pids) {
        group.add(*pid)?;
    }
    let (mut database, kinds) = D::prepare(cluster).await?;
    let primary = cluster.node(0).client_address();
    let started = Instant::now();
    let leads = kinds.iter().cycle().map(Some);
    for lead in std::iter::once(None).chain(leads) {
        let on_follower = lead.is_some_and(|lead| !lead.writes) && rng.random_bool(0.3);
        let address = on_follower.then(|| D::follower_address(cluster));
        let address = address.unwrap_or_else(|| primary.clone());
        let (crowd, mix) = match lead {
            Some(lead) => draw(&address, lead, &kinds, on_follower, &mut rng),
            None => every_kind(&address, &kinds),
        };
        eprint!("{:?} at {address}: {mix}", D::INTERFACE);
        let outcome = round(&mut database, &address, crowd).await;
        for (at, group) in groups.iter().enumerate() {
            ensure!(group.oom_kills()? == 0, "node-{at} was killed by {mix}");
        }
        let peaks = pids.iter().map(|pid| peak_mib(*pid));
        let outcome = outcome.context(mix)?;
        let peaks = peaks.collect::<Result<Vec<_>>>()?;
        eprintln!("\n  {outcome}; peaks of {peaks:?} MiB");
        ensure!(peaks.iter().all(|peak| *peak < LIMIT_MIB), "{peaks:?} MiB");
        if started.elapsed() >= seconds {
            break;
        }
    }
    let commit = cluster.fresh_report(0).await?.commit_index;
    for at in 0..3 {
        let applied = cluster.wait(at, "all entries", |report| report.applied_index >= commit);
        applied.await?;
        timeout(TIMEOUT, database.check_copy(cluster, at)).await??;
    }
    Ok(())
}

/// Starts stalled clients of all kinds, which fill every pool of the node at once.
fn every_kind(address: &str, kinds: &[Kind]) -> (Crowd, String) {
    let mut crowd = Crowd::default();
    let count = CONNECTIONS / kinds.len();
    for kind in kinds {
        crowd.add(
            address,
            &kind.script,
            Pace::Stalled,
            count.min(kind.count_max),
        );
    }
    (
        crowd,
        format!("up to {count} stalled clients of every kind"),
    )
}

/// Starts hundreds of stalled or slow clients of one kind, and some of three others.
fn draw(
    address: &str,
    lead: &Kind,
    kinds: &[Kind],
    on_follower: bool,
    rng: &mut StdRng,
) -> (Crowd, String) {
    let mut crowd = Crowd::default();
    let mut mix = Vec::new();
    let mut left = CONNECTIONS;
    let others: Vec<_> = (kinds.iter())
        .filter(|kind| kind.name != lead.name && !(on_follower && kind.writes))
        .collect();
    let others: Vec<_> = others.sample(rng, 3).copied().collect();
    for (at, kind) in [lead].into_iter().chain(others).enumerate() {
        let paces = [Pace::Stalled, Pace::Slow, Pace::Greedy];
        let pace = paces[rng.random_range(0..if at == 0 { 2 } else { 3 })];
        let counts = match pace {
            _ if at == 0 => &[500, 1_000, 1_800][..],
            Pace::Greedy => &[1, 10, 100],
            Pace::Stalled | Pace::Slow => &[10, 100, 1_000],
        };
        let count = counts[rng.random_range(0..3)].min(kind.count_max).min(left);
        left -= count;
        crowd.add(address, &kind.script, pace, count);
        mix.push(format!("{count} {pace:?} {}", kind.name));
    }
    (crowd, mix.join(", "))
}

/// Runs the checked clients beside `crowd`, and describes how they did.
async fn round<D: Database>(database: &mut D, address: &str, crowd: Crowd) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let link = listener.local_addr()?.to_string();
    let started = Instant::now();
    let received = Cell::new(0);
    let mut crowd = Some(crowd);
    let is_served = Cell::new(false);
    let well_behaved = async {
        let mut times = Vec::new();
        while crowd.is_some() || !is_served.get() {
            let began = Instant::now();
            let step = timeout(TIMEOUT, database.step()).await?;
            step.with_context(|| format!("after {:?}, and steps of {times:?}", began.elapsed()))?;
            times.push(began.elapsed());
            sleep(Duration::from_millis(20)).await;
            if let Some(crowd) = crowd.take_if(|_| started.elapsed() >= ROUND) {
                received.set(crowd.received() >> 20);
            }
        }
        let received = received.get();
        let longest = times.iter().max().copied().unwrap_or_default();
        anyhow::Ok(format!(
            "they read {received} MiB; {} steps took up to {longest:.0?}",
            times.len()
        ))
    };
    let slow = async {
        let mut attempts = 1;
        while !D::read_large(&link).await? {
            attempts += 1;
            sleep(Duration::from_millis(100)).await;
        }
        is_served.set(true);
        anyhow::Ok(attempts)
    };
    let slow = async { timeout(TIMEOUT, slow).await?.context("the slow client") };
    let (steps, attempts) = tokio::select! {
        both = async { tokio::try_join!(well_behaved, slow) } => both?,
        Err(error) = halting_link(listener, address, started + ROUND) => return Err(error),
    };
    Ok(format!(
        "{steps}; the slow client connected {attempts} times"
    ))
}

/// Forwards connections to `address`, and halts after each 256 KiB of responses before `until`.
async fn halting_link(listener: TcpListener, address: &str, until: Instant) -> Result<()> {
    let mut links = tokio::task::JoinSet::new();
    loop {
        let client = listener.accept().await?.0;
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(64 << 10)?;
        let address = address.parse()?;
        links.spawn(async move {
            let (mut replies, mut on) = socket.connect(address).await?.into_split();
            let (mut requests, mut back) = client.into_split();
            let halting = async {
                while tokio::io::copy(&mut (&mut replies).take(256 << 10), &mut back).await? > 0 {
                    if Instant::now() < until {
                        sleep(Duration::from_millis(500)).await;
                    }
                }
                back.shutdown().await
            };
            tokio::select! {
                result = halting => result,
                result = tokio::io::copy(&mut requests, &mut on) => result.map(drop),
            }
        });
    }
}
