//! Loads with many keys.

use std::ops::Range;

use etcd_client::{Client, GetOptions, ResponseHeader, Txn, TxnOp};

use super::Figures;
use super::server::{Launcher, Server};
use standby_e2e::error::{Result, ensure};

const PREFIX: &str = "/keys/";
const PREFIX_END: &str = "/keys0";
/// etcd's default limit of operations in a transaction.
const PUTS_PER_TXN: usize = 128;
const VALUE_BYTES: usize = 256;
const PAGE_KEYS: i64 = 500;

/// Distinct keys of 32 bytes. They are written in no particular order, which is the slow case.
fn key(number: u32) -> String {
    let scattered = u128::from(number).wrapping_mul(0x9e_3779_b97f_4a7c_15f3_9cc0_605d);
    format!("{PREFIX}{:026x}", scattered % (1 << 104))
}

async fn fill(server: &Server, numbers: Range<u32>) -> Result<()> {
    let transactions = numbers.clone().step_by(PUTS_PER_TXN).map(|first| {
        let put = |number| TxnOp::put(key(number), [7; VALUE_BYTES], None);
        let puts: Vec<TxnOp> = (first..numbers.end).take(PUTS_PER_TXN).map(put).collect();
        Txn::new().and_then(puts)
    });
    server.write(transactions).await
}

async fn expect_count(server: &Server, keys: u32) -> Result<()> {
    let options = GetOptions::new().with_prefix().with_count_only();
    let mut client = server.client().await?;
    let found = client.get(PREFIX, Some(options)).await?.count();
    ensure(found == i64::from(keys), || {
        format!("{found} of {keys} keys exist")
    })
}

/// The time from a start after SIGKILL to the first read. The page cache stays warm.
pub(super) async fn restart(side: &Launcher<'_>, keys: u32) -> Result<Figures> {
    let mut server = side.start().await?;
    fill(&server, 0..keys).await?;
    let took = server.restart().await?;
    expect_count(&server, keys).await?;
    Ok(vec![("seconds", took.as_secs_f64())])
}

/// The memory that each key adds after the first third, which fills the caches, and the growth of
/// the whole process divided by the number of keys.
pub(super) async fn memory(side: &Launcher<'_>, keys: u32) -> Result<Figures> {
    let mut server = side.start().await?;
    let empty = server.anonymous_bytes()?;
    let third = keys / 3;
    fill(&server, 0..third).await?;
    let warm = server.anonymous_bytes()?;
    fill(&server, third..keys).await?;
    let full = server.anonymous_bytes()?;
    server.restart().await?;
    let restarted = server.anonymous_bytes()?;
    expect_count(&server, keys).await?;
    Ok(vec![
        ("bytesPerKey", (full - warm) / f64::from(keys - third)),
        ("withCaches", (full - empty) / f64::from(keys)),
        ("withCachesRestarted", (restarted - empty) / f64::from(keys)),
    ])
}

/// The CPU milliseconds to list `keys` in pages: at the current revision, and at the same revision
/// after a tenth more keys were created among them.
pub(super) async fn paginate(side: &Launcher<'_>, keys: u32) -> Result<(f64, f64)> {
    let mut server = side.start().await?;
    fill(&server, 0..keys).await?;
    // Otherwise only the smaller size would be served from the cache of recent writes.
    server.restart().await?;
    let mut client = server.client().await?;
    let read = client.get(PREFIX, None).await?;
    let revision = read.header().map_or(0, ResponseHeader::revision);
    let mut listing = async || list(&mut client, revision, keys).await;
    let current = server.cpu_ms_of(&mut listing).await?;
    fill(&server, keys..keys.saturating_add(keys / 10)).await?;
    Ok((current, server.cpu_ms_of(&mut listing).await?))
}

async fn list(client: &mut Client, revision: i64, keys: u32) -> Result<()> {
    let options = GetOptions::new().with_range(PREFIX_END);
    let options = options.with_limit(PAGE_KEYS).with_revision(revision);
    let mut from = PREFIX.as_bytes().to_vec();
    let mut left = i64::from(keys);
    while left > 0 {
        let page = client.get(from, Some(options.clone())).await?;
        let count = page.count();
        ensure(count == left, || {
            format!("a page counts {count} keys instead of {left}")
        })?;
        let last = page.kvs().last().map(etcd_client::KeyValue::key);
        from = [last.unwrap_or_default(), b"\0"].concat();
        left -= PAGE_KEYS;
    }
    Ok(())
}
