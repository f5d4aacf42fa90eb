//! `Put`, `DeleteRange` and `Txn`.

use etcd_client::{Compare, CompareOp, DeleteOptions, PutOptions, Txn, TxnOp};
use futures::future::try_join_all;
use standby_e2e::error::Result;

use super::{CALLS, Site, VALUE_BYTES, each, each_of, expect, fill, key, put, signed, value};

pub(super) async fn run(site: &Site<'_>) -> Result<()> {
    puts(site).await?;
    deletions(site).await;
    transactions(site).await
}

async fn puts(site: &Site<'_>) -> Result<()> {
    let calls = site.scaled(CALLS);
    let lease = site.client().lease_grant(3_600, None).await?.id();
    let plain = PutOptions::new;
    let leased = || plain().with_lease(lease);
    let existing = |at| put("/old/", at, Some(leased()));
    fill(&site.client, 0..calls, 100, existing).await?;
    for (name, prefix, options, bytes) in [
        ("put", "/new/", plain(), VALUE_BYTES),
        ("put-lease", "/leased/", leased(), VALUE_BYTES),
        ("put-ignore-lease", "/old/", plain().with_ignore_lease(), 8),
        ("put-ignore-value", "/old/", leased().with_ignore_value(), 0),
        ("put-prev-kv", "/old/", plain().with_prev_key(), VALUE_BYTES),
    ] {
        let put = async |at| {
            let options = Some(options.clone());
            let put = (site.kv().put(key(prefix, at), value(at, bytes), options)).await?;
            Ok(put.prev_key().is_some() == (name == "put-prev-kv"))
        };
        let puts = async || each(calls, put).await;
        site.once(name, "1,000 calls", puts).await;
    }
    for (name, work, calls, in_flight, keys, bytes) in [
        ("put-one-client", "300 calls in turn", 300, 1, 300, 256),
        ("put-one-key", "1,000 calls", CALLS, 16, 1, 256),
        ("put-large", "50 values of 1 MB", 50, 4, 50, 1_000_000),
    ] {
        let put = async |at| {
            let (key, value) = (key(name, at % keys), value(at, bytes));
            Ok(site.kv().put(key, value, None).await?.header().is_some())
        };
        let puts = async || each_of(site.scaled(calls), in_flight, put).await;
        site.once(name, work, puts).await;
    }
    site.once("put-many-clients", "300 connections", async || {
        let connect_and_put = async |at| -> Result<_> {
            let mut client = site.server.client().await?;
            client.put(key("/clients/", at), "value", None).await?;
            Ok(client)
        };
        try_join_all((0..site.scaled(300)).map(connect_and_put)).await
    })
    .await;
    Ok(())
}

async fn deletions(site: &Site<'_>) {
    for (name, work, keys, is_range, wants_previous) in [
        ("delete", "1,000 calls", CALLS, false, false),
        ("delete-prev-kv", "1,000 calls", CALLS, false, true),
        ("delete-range", "20,000 keys", 20_000, true, false),
        ("delete-range-prev-kv", "20,000 keys", 20_000, true, true),
    ] {
        let keys = site.scaled(keys);
        let prefix = format!("/{name}/");
        let mut options = DeleteOptions::new();
        if wants_previous {
            options = options.with_prev_key();
        }
        let delete = async |at| {
            let (key, options, expected) = if is_range {
                (prefix.clone(), options.clone().with_prefix(), keys)
            } else {
                (key(&prefix, at), options.clone(), 1)
            };
            let deleted = site.kv().delete(key, Some(options)).await?;
            let previous = if wants_previous { expected } else { 0 };
            expect(deleted.prev_kvs().len(), previous)?;
            Ok(deleted.deleted() == signed(expected))
        };
        let measure = async || {
            site.fill(&prefix, keys).await?;
            let calls = if is_range { 1 } else { keys };
            site.measure(async || each(calls, delete).await).await
        };
        site.run.row(name, work, measure).await;
    }
}

/// A row of transactions: its name, its work, the number of calls, whether their comparisons hold,
/// and the transaction of each call.
type Transactions<'a> = (&'a str, &'a str, usize, bool, &'a dyn Fn(usize) -> Txn);

async fn transactions(site: &Site<'_>) -> Result<()> {
    const PREFIX: &str = "/txn/";
    site.fill(PREFIX, site.scaled(10_000)).await?;
    let exists = |at| Compare::version(key(PREFIX, at), CompareOp::Greater, 0);
    let get = |at| TxnOp::get(key(PREFIX, at), None);
    let update = |at| put(PREFIX, at, None);
    let delete = |at| TxnOp::delete(key(PREFIX, at), None);
    let hundred = |at: usize| at * 100..(at + 1) * 100;
    let batch = |at, operation: &dyn Fn(usize) -> TxnOp| {
        Txn::new().and_then(hundred(at).map(operation).collect::<Vec<_>>())
    };
    let swap = |at, compare| {
        let txn = Txn::new().when([compare]);
        txn.and_then([update(at)]).or_else([get(at)])
    };
    let stale = |at| Compare::mod_revision(key(PREFIX, at), CompareOp::Equal, 1);
    let nested = |at| {
        let wrap = |inner, at| {
            let txn = Txn::new().when([exists(at)]);
            txn.and_then([update(at), TxnOp::txn(inner)])
        };
        hundred(at).take(20).fold(Txn::new(), wrap)
    };
    let compares = |at| {
        let compares: Vec<_> = hundred(at).map(exists).collect();
        Txn::new().when(compares).and_then([update(at)])
    };
    let versions = Compare::version(PREFIX, CompareOp::Greater, 0).with_prefix();
    let values = Compare::value(PREFIX, CompareOp::NotEqual, "other").with_prefix();
    let (small, wide, over_range) = ("1,000 calls", "100 calls of 100", "5 over 10,000 keys");
    let calls = site.scaled(CALLS);
    let batches = site.scaled(100);
    #[rustfmt::skip]
    let rows: [Transactions; 9] = [
        ("txn-swap", small, calls, true, &|at| swap(at, exists(at))),
        ("txn-conflict", small, calls, false, &|at| swap(at, stale(at))),
        ("txn-nested", "100 calls, 20 deep", batches, true, &nested),
        ("txn-compares", wide, batches, true, &compares),
        ("txn-range-version", over_range, 5, true, &|at| swap(at, versions.clone())),
        ("txn-range-value", over_range, 5, true, &|at| swap(at, values.clone())),
        ("txn-gets", wide, batches, true, &|at| batch(at, &get)),
        ("txn-puts", wide, batches, true, &|at| batch(at, &update)),
        ("txn-deletes", wide, batches, true, &|at| batch(at, &delete)),
    ];
    for (name, work, calls, holds, txn) in rows {
        let call = async |at| Ok(site.kv().txn(txn(at)).await?.succeeded() == holds);
        site.once(name, work, async || each(calls, call).await)
            .await;
    }
    Ok(())
}
