//! Random updates of large values, with a lease and a compaction in each round, as Kubernetes makes them.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{CompactionOptions, ResponseHeader, Txn, TxnOp};
use procfs::process::Process;

use super::Figures;
use super::server::{Launcher, Server};
use standby_e2e::error::{Error, Result};

const KEY_BYTES: u32 = 32;
const VALUE_BYTES: u32 = 8_192;
/// A pass makes as many puts as there are keys, and is divided into this many rounds.
const ROUNDS_PER_PASS: u32 = 10;
/// The number of passes, of which the first is a warm-up.
const PASSES: u32 = 4;
const QUOTA_MIN_BYTES: u64 = 2 << 30;
const SPACE_POLL: Duration = Duration::from_millis(100);
/// A server has settled once it writes less than [`SETTLED_BYTES`] in this time.
const SETTLE_POLL: Duration = Duration::from_millis(400);
const SETTLED_BYTES: u64 = 100_000;
const SETTLE_POLLS_MAX: u32 = 300;

/// The finalizer of `SplitMix64`.
const fn scramble(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

async fn put(server: &Server, keys: impl Iterator<Item = u64>) -> Result<()> {
    let words = (1..=u64::from(VALUE_BYTES / 8)).map(scramble);
    let value: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    let put = |key| TxnOp::put(format!("{key:032}"), value.clone(), None);
    server
        .write(keys.map(|key| Txn::new().and_then([put(key)])))
        .await
}

/// The bytes passed to `write` calls. The disk's own counter charges whole folios for small writes.
fn written_bytes(server: &Server) -> Result<u64> {
    Ok(server.inspect(Process::io)?.wchar)
}

/// Waits for background rewrites, so that the figures do not depend on the machine's speed.
async fn settle(server: &Server) -> Result<()> {
    for _ in 0..SETTLE_POLLS_MAX {
        let before = written_bytes(server)?;
        tokio::time::sleep(SETTLE_POLL).await;
        if written_bytes(server)? - before < SETTLED_BYTES {
            return Ok(());
        }
    }
    Err(Error::Unexpected(
        "the idle server keeps writing".to_owned(),
    ))
}

/// The allocated bytes below `path`, without the write-ahead log. Files may vanish meanwhile.
fn state_bytes(path: &Path) -> u64 {
    if path.ends_with("data/log") || path.ends_with("wal") {
        return 0;
    }
    match std::fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| state_bytes(&entry.path()))
            .sum(),
        Err(_) => path
            .metadata()
            .map_or(0, |metadata| metadata.blocks() * 512),
    }
}

/// Runs all passes. Returns the bytes written and the CPU milliseconds used after the warm-up.
async fn churn(server: &Server, keys: u32) -> Result<(u64, f64)> {
    let mut client = server.client().await?;
    let mut warm_up_bytes = 0;
    let mut warm_up_cpu_ms = 0.0;
    let per_round = u64::from(keys / ROUNDS_PER_PASS);
    for round in 0..PASSES * ROUNDS_PER_PASS {
        if round == ROUNDS_PER_PASS {
            warm_up_bytes = written_bytes(server)?;
            warm_up_cpu_ms = server.cpu_ms()?;
        }
        let granted = client.lease_grant(3_600, None).await?;
        let previous = granted.header().map_or(0, ResponseHeader::revision);
        let numbers = u64::from(round) * per_round..u64::from(round + 1) * per_round;
        put(
            server,
            numbers.map(|number| scramble(number) % u64::from(keys)),
        )
        .await?;
        let physical = CompactionOptions::new().with_physical();
        client.compact(previous, Some(physical)).await?;
        settle(server).await?;
    }
    Ok((
        written_bytes(server)? - warm_up_bytes,
        server.cpu_ms()? - warm_up_cpu_ms,
    ))
}

/// The bytes written for each byte put, the peak disk space for each live byte, and the CPU time.
#[expect(clippy::cast_precision_loss, reason = "ratios")]
pub(super) async fn run(side: &Launcher<'_>, keys: u32) -> Result<Figures> {
    let live_bytes = u64::from(keys) * u64::from(KEY_BYTES + VALUE_BYTES);
    let quota = QUOTA_MIN_BYTES.max(4 * live_bytes);
    let server = side
        .start_with(&[format!("--quota-backend-bytes={quota}")])
        .await?;
    put(&server, 0..keys.into()).await?;
    let is_done = AtomicBool::new(false);
    let watch_space = async {
        let mut peak_bytes = 0;
        while !is_done.load(Ordering::Relaxed) {
            peak_bytes = peak_bytes.max(state_bytes(&server.data_dir()));
            tokio::time::sleep(SPACE_POLL).await;
        }
        peak_bytes
    };
    let churned = async {
        let churned = churn(&server, keys).await;
        is_done.store(true, Ordering::Relaxed);
        churned
    };
    let (peak_bytes, churned) = tokio::join!(watch_space, churned);
    let (written, cpu_ms) = churned?;
    let puts = f64::from(keys / ROUNDS_PER_PASS) * f64::from((PASSES - 1) * ROUNDS_PER_PASS);
    Ok(vec![
        (
            "writtenPerByte",
            written as f64 / puts / f64::from(KEY_BYTES + VALUE_BYTES),
        ),
        ("peakPerLiveByte", peak_bytes as f64 / live_bytes as f64),
        ("cpuUsPerPut", cpu_ms * 1_000.0 / puts),
    ])
}
