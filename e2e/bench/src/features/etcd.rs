//! The etcd rows of `bench features`. Each group of rows gets a new standalone node and a new
//! single-member etcd at each size, and checks what they answer.
//!
//! The plugin's verbs are timed through what they wrap: `usage` and `top` through the node's
//! endpoints, `scrub` through its control port, `backup` and `restore` through the node's commands,
//! and `rewind` through its library. That library is unoptimized here, so only the server's share of
//! a rewind counts.

mod auth;
mod commands;
mod elections;
mod gateway;
mod leases;
mod ranges;
mod shapes;
mod watches;
mod writes;

use std::ops::Range;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, KvClient, PutOptions, ResponseHeader, Txn, TxnOp};
use futures::{StreamExt as _, TryStreamExt as _};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::programs::{self, Programs};
use standby_testkit::free_port;
use tokio::time::{sleep, timeout};

use self::shapes::Shape;
use super::{Context, Side, Size, cpu};
use crate::etcd::scale::server::{Launcher, Server};
use crate::failed;

/// The number of calls in a row that repeats a small request.
const CALLS: usize = 1_000;
const CALLS_IN_FLIGHT: usize = 16;
const VALUE_BYTES: usize = 256;
/// etcd commits its backend up to 100 ms after a write.
const COMMIT_DELAY: Duration = Duration::from_millis(110);
/// A read is repeated for this long, so that a server's timers do not dominate a short one.
const REPEAT_FOR: Duration = Duration::from_millis(60);
const ROW_TIMEOUT: Duration = COMMAND_TIMEOUT.saturating_mul(3);

#[derive(Clone, Copy)]
enum Group {
    Ranges,
    Writes,
    Replays,
    Watches,
    Leases,
    Elections,
    Auth,
    Jwt,
    Gateway,
    Verbs,
    Shape(Shape),
}

const GROUPS: &[(&str, Group)] = &[
    ("range", Group::Ranges),
    ("write", Group::Writes),
    ("replay", Group::Replays),
    ("watch", Group::Watches),
    ("lease", Group::Leases),
    ("election", Group::Elections),
    ("auth", Group::Auth),
    ("jwt", Group::Jwt),
    ("json", Group::Gateway),
    ("verb", Group::Verbs),
    ("small-values", Group::Shape(Shape::SmallValues)),
    ("large-values", Group::Shape(Shape::LargeValues)),
    ("history", Group::Shape(Shape::History)),
    ("garbage", Group::Shape(Shape::Garbage)),
];

pub(super) async fn run(context: &Context<'_>) -> Result<()> {
    for (name, group) in GROUPS {
        let prefix = format!("etcd/{name}/");
        let names_a_row = |only: &String| only.starts_with(&prefix);
        if !context.wants(&prefix) && !context.options.only.iter().any(names_a_row) {
            continue;
        }
        let programs = programs::build_etcd(context.progress)?;
        let etcd = programs.path("etcd");
        let step = context.progress.step(&prefix);
        for size in Size::BOTH {
            for side in Side::BOTH {
                let run = Run {
                    context,
                    programs: &programs,
                    launcher: &match side {
                        Side::Ours => Launcher::standby(context.node, context.directory),
                        Side::Rival => Launcher::etcd(&etcd, context.directory),
                    },
                    prefix: &prefix,
                    side,
                    size,
                };
                if let Err(error) = Box::pin(run.group(*group)).await {
                    run.record("(set-up)", "", Err(error));
                }
            }
        }
        step.done();
    }
    Ok(())
}

/// One group on one side at one size.
#[derive(Clone, Copy)]
struct Run<'a> {
    context: &'a Context<'a>,
    programs: &'a Programs,
    launcher: &'a Launcher<'a>,
    prefix: &'a str,
    side: Side,
    size: Size,
}

impl<'a> Run<'a> {
    /// Starts an empty server. It takes one write, because the first one costs more than any other.
    async fn start(self, flags: &[String]) -> Result<Site<'a>> {
        let server = self.launcher.start_with(flags).await?;
        let mut client = server.client().await?;
        client.put("!first", "", None).await?;
        sleep(COMMIT_DELAY).await;
        Ok(Site {
            run: self,
            server,
            client,
        })
    }

    async fn group(self, group: Group) -> Result<()> {
        let feed = format!("127.0.0.1:{}", free_port().map_err(failed("find a port"))?);
        let flags = match group {
            Group::Auth => vec![auth::CHEAP_HASHES.to_owned()],
            Group::Jwt => auth::jwt_flags(self.context.directory)?,
            Group::Shape(_) if self.side == Side::Ours => vec![format!("--feed-listen={feed}")],
            _ => Vec::new(),
        };
        let site = &mut self.start(&flags).await?;
        match group {
            Group::Ranges => Box::pin(ranges::run(site)).await,
            Group::Writes => Box::pin(writes::run(site)).await,
            Group::Replays => Box::pin(watches::replays(site)).await,
            Group::Watches => Box::pin(watches::live(site)).await,
            Group::Leases => Box::pin(leases::run(site)).await,
            Group::Elections => Box::pin(elections::run(site)).await,
            Group::Auth => Box::pin(auth::run(site)).await,
            Group::Jwt => Box::pin(auth::requests(site)).await.map(drop),
            Group::Gateway => Box::pin(gateway::run(site)).await,
            Group::Verbs => Box::pin(commands::verbs(site)).await,
            Group::Shape(shape) => Box::pin(shapes::run(site, shape, &feed)).await,
        }
    }

    fn wants(&self, name: &str) -> bool {
        self.context.wants(&format!("{}{name}", self.prefix))
    }

    fn record(&self, name: &str, work: &str, cpu: Result<Duration>) {
        let name = format!("{}{name}", self.prefix);
        self.context.record(&name, work, self.side, self.size, cpu);
    }

    /// A row that prepares and measures its work by itself.
    async fn row(&self, name: &str, work: &str, measure: impl AsyncFnOnce() -> Result<Duration>) {
        if self.wants(name) {
            let late = |_| Err(Error::Unexpected(format!("it took over {ROW_TIMEOUT:?}")));
            let cpu = timeout(ROW_TIMEOUT, Box::pin(measure())).await;
            self.record(name, work, cpu.unwrap_or_else(late));
        }
    }
}

/// A running server, on which a group's rows are measured.
struct Site<'a> {
    run: Run<'a>,
    server: Server,
    client: Client,
}

impl Site<'_> {
    /// The amount at this size, given the amount at the large size.
    const fn scaled(&self, large: usize) -> usize {
        self.run.size.of(large)
    }

    fn client(&self) -> Client {
        self.client.clone()
    }

    fn kv(&self) -> KvClient {
        let kv = self.client.kv_client();
        kv.max_decoding_message_size(usize::MAX)
    }

    fn address(&self) -> &str {
        self.server.url.trim_start_matches("http://")
    }

    /// The CPU time of `work`. Its result lives until the end, so that streams stay open.
    async fn measure<T>(&self, work: impl AsyncFnOnce() -> Result<T>) -> Result<Duration> {
        let mut kept = None;
        let work = async {
            kept = Some(Box::pin(work()).await?);
            sleep(COMMIT_DELAY).await;
            Ok(())
        };
        cpu::of_work(&[self.server.pid()], work).await
    }

    /// A row whose work runs once.
    async fn once<T>(&self, name: &str, work: &str, call: impl AsyncFnOnce() -> Result<T>) {
        let measure = async || self.measure(call).await;
        self.run.row(name, work, measure).await;
    }

    /// Like [`Self::once`], for work that later rows need even if this one is not selected.
    async fn step(
        &self,
        name: &str,
        work: &str,
        call: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<()> {
        if self.run.wants(name) {
            self.once(name, work, call).await;
        } else {
            Box::pin(call()).await?;
            sleep(COMMIT_DELAY).await;
        }
        Ok(())
    }

    /// A row whose work changes nothing, and is averaged over several runs if it is short.
    async fn read(&self, name: &str, work: &str, call: impl AsyncFn() -> Result<()>) {
        let measure = async || {
            let mut calls = 0;
            let repeat = async {
                let began = Instant::now();
                while began.elapsed() < REPEAT_FOR || calls == 0 {
                    Box::pin(call()).await?;
                    calls += 1;
                }
                Ok(())
            };
            Ok(cpu::of_work(&[self.server.pid()], repeat).await? / calls)
        };
        self.run.row(name, work, measure).await;
    }

    /// Puts `keys` small values below `prefix`, and returns the revision.
    async fn fill(&self, prefix: &str, keys: usize) -> Result<i64> {
        fill(&self.client, 0..keys, 100, |at| put(prefix, at, None)).await
    }
}

/// Distinct keys, whose order is unrelated to their numbers.
fn key(prefix: &str, number: usize) -> String {
    let scattered = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("{prefix}{scattered:016x}")
}

/// Seeded bytes that do not compress, at most 1 MiB.
fn value(number: usize, bytes: usize) -> &'static [u8] {
    const OFFSETS: usize = 1 << 20;
    static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut noise = vec![0; 2 * OFFSETS];
        StdRng::seed_from_u64(1).fill_bytes(&mut noise);
        noise
    });
    &NOISE[number * 7_919 % OFFSETS..][..bytes]
}

fn put(prefix: &str, number: usize, options: Option<PutOptions>) -> TxnOp {
    TxnOp::put(key(prefix, number), value(number, VALUE_BYTES), options)
}

/// Writes an operation for each number, `per_revision` in a transaction, and returns the revision.
async fn fill(
    client: &Client,
    numbers: Range<usize>,
    per_revision: usize,
    operation: impl Fn(usize) -> TxnOp,
) -> Result<i64> {
    each(numbers.len().div_ceil(per_revision), async |at| {
        let numbers = numbers.clone().skip(at * per_revision).take(per_revision);
        let txn = Txn::new().and_then(numbers.map(&operation).collect::<Vec<_>>());
        Ok(client.kv_client().txn(txn).await?.succeeded())
    })
    .await?;
    sleep(COMMIT_DELAY).await;
    revision(client).await
}

async fn revision(client: &Client) -> Result<i64> {
    let read = client.kv_client().get("any", None).await?;
    Ok(read.header().map_or(0, ResponseHeader::revision))
}

async fn count(client: &Client, prefix: &str) -> Result<usize> {
    let options = GetOptions::new().with_prefix().with_count_only();
    let counted = client.kv_client().get(prefix, Some(options)).await?;
    Ok(usize::try_from(counted.count())?)
}

/// Makes `calls` calls, several at a time. Each returns whether its response is the expected one.
async fn each(calls: usize, call: impl AsyncFn(usize) -> Result<bool>) -> Result<()> {
    each_of(calls, CALLS_IN_FLIGHT, call).await
}

async fn each_of(
    calls: usize,
    in_flight: usize,
    call: impl AsyncFn(usize) -> Result<bool>,
) -> Result<()> {
    let checked = futures::stream::iter(0..calls).map(async |at| {
        ensure(Box::pin(call(at)).await?, || {
            format!("the response to call {at} is not the expected one")
        })
    });
    checked.buffer_unordered(in_flight).try_collect().await
}

fn expect(found: usize, expected: usize) -> Result<()> {
    ensure(found == expected, || {
        format!("{found} results instead of {expected}")
    })
}

#[allow(clippy::cast_possible_wrap, reason = "sizes are far below 2^63")]
const fn signed(number: usize) -> i64 {
    number as i64
}
