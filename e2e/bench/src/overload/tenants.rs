//! `bench overload --tenants`: a quiet tenant renews a key, lists 1 MB and connects, first alone and then
//! beside a noisy one. Both use the same member, so that the noise is not spread.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use etcd_client::{Client, ConnectOptions, Permission};
use serde::Serialize;
use standby_e2e::command::poll_until;
use standby_e2e::limits::API_READY_TIMEOUT;
use standby_e2e::programs::Programs;
use standby_e2e::progress::Progress;
use standby_testkit::overload::{Crowd, Pace, Script};
use standby_testkit::{Cgroup, connect};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, Options, PAUSE, Server, with_members};
use crate::{percentile, rounded};

const PASSWORD: &str = "example";
const OBJECT_BYTES: usize = 5_000;
const ALONE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Noise {
    Objects,
    Events,
    HotLoop,
    Listings,
    LargePuts,
    Connections,
    Watchers,
}

/// What the quiet tenant saw.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Seen {
    renewal_p99_ms: f64,
    /// Each listing is made on a new connection.
    listing_p99_ms: f64,
    failed_calls: usize,
}

#[derive(Debug, Serialize)]
struct Case {
    system: &'static str,
    noise: Noise,
    alone: Seen,
    beside: Seen,
    kills: u64,
}

#[derive(Serialize)]
pub(super) struct Results {
    tenants: Vec<Case>,
}

pub(super) async fn run(
    node: &Path,
    programs: &Programs,
    options: &Options,
    progress: &Progress,
) -> Result<Results> {
    let noises = if options.noises.is_empty() {
        Noise::value_variants()
    } else {
        &options.noises
    };
    let mut tenants = Vec::new();
    for &noise in noises {
        for (system, node) in [("standby", Some(node)), ("etcd", None)] {
            let mut flags = Vec::new();
            if matches!(noise, Noise::Objects | Noise::Events | Noise::HotLoop) {
                flags.push(format!("--quota-backend-bytes={}", 64 << 20));
                flags.push("--auto-compaction-retention=5m".to_owned());
                flags.extend(node.map(|_| "--tenant-quota-bytes=16Mi".to_owned()));
            }
            let work = async |members: &[Server], groups: &[Cgroup]| {
                let (alone, beside) = Box::pin(measure(&members[1].url, noise, options)).await?;
                let kills = groups.iter().map(Cgroup::oom_kills).sum::<Result<u64>>()?;
                Ok(Case {
                    system,
                    noise,
                    alone,
                    beside,
                    kills,
                })
            };
            let case = Box::pin(with_members(node, programs, &flags, options, work)).await?;
            progress.println(&serde_json::to_string(&case)?);
            tenants.push(case);
        }
    }
    Ok(Results { tenants })
}

#[derive(Clone)]
struct Tenant {
    client: Client,
    address: String,
    token: String,
}

async fn measure(url: &str, noise: Noise, options: &Options) -> Result<(Seen, Seen)> {
    let mut admin = poll_until("a leader", API_READY_TIMEOUT, async || {
        let mut client = connect(url).await.ok_or("cannot connect")?;
        client
            .get("any", None)
            .await
            .map_err(|error| error.to_string())?;
        Ok(client)
    })
    .await?;
    let listed = if noise == Noise::Listings { 4_000 } else { 0 };
    for (name, objects) in [("root", 0), ("quiet", 200), ("noisy", listed)] {
        admin.user_add(name, PASSWORD, None).await?;
        admin.role_add(name).await?;
        admin
            .role_grant_permission(
                name,
                Permission::read_write(format!("/{name}/")).with_prefix(),
            )
            .await?;
        admin.user_grant_role(name, name).await?;
        for number in 0..objects {
            admin
                .put(
                    format!("/{name}/pods/{number}"),
                    vec![7; OBJECT_BYTES],
                    None,
                )
                .await?;
        }
    }
    admin.auth_enable().await?;
    let neighbor = Tenant::log_in(url, "noisy").await?;
    // The noise would delay the quiet tenant's tasks in a shared runtime, before any server sees them.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (url, duration) = (url.to_owned(), Duration::from_secs(options.seconds));
    let shared_runtime = Handle::current();
    let observe = async move || {
        let quiet = Tenant::log_in(&url, "quiet").await?;
        let alone = quiet.observe(ALONE).await?;
        let _running = {
            let _entered = shared_runtime.enter();
            neighbor.make(noise)
        };
        Ok((alone, quiet.observe(duration).await?))
    };
    spawn_blocking(move || runtime.block_on(observe())).await?
}

impl Tenant {
    async fn log_in(url: &str, name: &str) -> Result<Self> {
        let credentials = ConnectOptions::new().with_user(name, PASSWORD);
        let client = Client::connect([url], Some(credentials)).await?;
        let login = client
            .auth_client()
            .authenticate(name.to_owned(), PASSWORD.to_owned())
            .await?;
        Ok(Self {
            client,
            address: url.trim_start_matches("http://").to_owned(),
            token: login.token().to_owned(),
        })
    }

    async fn observe(&self, duration: Duration) -> Result<Seen> {
        let renew = async || {
            Ok(self
                .client
                .kv_client()
                .put("/quiet/lease", vec![7; 500], None)
                .await
                .map(drop)?)
        };
        let listing = Script::range("/quiet/pods/", 0, 1).with_token(&self.token);
        let list = async || {
            let bytes = listing
                .run_once(
                    &mut TcpStream::connect(&self.address).await?,
                    Duration::ZERO,
                )
                .await?;
            ensure!(bytes > 0, "the listing was refused");
            Ok(())
        };
        let ((renewal_p99_ms, failed_renewals), (listing_p99_ms, failed_listings)) = tokio::try_join!(
            time_calls(renew, PAUSE, duration),
            time_calls(list, 10 * PAUSE, duration)
        )?;
        Ok(Seen {
            renewal_p99_ms,
            listing_p99_ms,
            failed_calls: failed_renewals + failed_listings,
        })
    }

    /// Makes `noise` until the result is dropped.
    fn make(&self, noise: Noise) -> (JoinSet<()>, Crowd) {
        let (mut tasks, mut crowd) = (JoinSet::new(), Crowd::default());
        let mut put = |writers, keys, bytes| {
            for writer in 0..writers {
                tasks.spawn(self.clone().put_forever(writer, keys, bytes));
            }
        };
        match noise {
            Noise::Objects => put(8, u64::MAX, 50_000),
            Noise::Events => put(64, u64::MAX, 600),
            Noise::HotLoop => put(1, 1, 500_000),
            Noise::LargePuts => put(400, 1, 1_000_000),
            Noise::Listings => {
                let script = Script::range("/noisy/pods/", 0, 1).with_token(&self.token);
                crowd.add(&self.address, &script, Pace::Greedy, 60);
            }
            Noise::Connections => drop(tasks.spawn(self.clone().leak(1))),
            Noise::Watchers => drop(tasks.spawn(self.clone().leak(500))),
        }
        (tasks, crowd)
    }

    async fn put_forever(mut self, writer: u32, keys: u64, bytes: usize) {
        for number in 0..u64::MAX {
            let key = format!("/noisy/{writer}/{}", number % keys);
            // Kubernetes' controllers also back off after an error.
            if self.client.put(key, vec![7; bytes], None).await.is_err() {
                sleep(100 * PAUSE).await;
            }
        }
    }

    /// Opens one connection after the other, each with `watchers`, and keeps them.
    async fn leak(self, watchers: usize) {
        let script = Script::watch("/noisy/events/", 0, watchers).with_token(&self.token);
        let mut held = Vec::new();
        // The quiet tenant needs some of this process's open files.
        while held.len() < 18_000 {
            let open = async {
                let mut stream = TcpStream::connect(&self.address).await?;
                stream.set_zero_linger()?;
                script.open(&mut stream, 1).await.map(|()| stream)
            };
            match open.await {
                Ok(stream) => held.push(stream),
                Err(_) => sleep(PAUSE).await,
            }
        }
        std::future::pending::<()>().await;
    }
}

/// Repeats `call`, and returns its p99 in milliseconds and the number of its failures.
async fn time_calls(
    call: impl AsyncFn() -> Result<()>,
    pause: Duration,
    duration: Duration,
) -> Result<(f64, usize)> {
    let started = Instant::now();
    let (mut times_ms, mut failures) = (Vec::new(), 0);
    while started.elapsed() < duration {
        let began = Instant::now();
        let succeeded = matches!(timeout(CALL_TIMEOUT, call()).await, Ok(Ok(())));
        failures += usize::from(!succeeded);
        times_ms.push(
            if succeeded {
                began.elapsed()
            } else {
                CALL_TIMEOUT
            }
            .as_secs_f64()
                * 1e3,
        );
        sleep(pause).await;
    }
    Ok((
        rounded(percentile(&times_ms, 99).context("no call was made")?),
        failures,
    ))
}
