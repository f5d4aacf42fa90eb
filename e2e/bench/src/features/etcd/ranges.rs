//! `Range` with each option, at the current revision and at one whose keys were all overwritten.

use etcd_client::SortOrder::{Ascend, Descend};
use etcd_client::{Compare, CompareOp, GetOptions, SortTarget, Txn, TxnOp, TxnOpResponse};
use standby_e2e::error::{Result, ensure};

use super::{CALLS, Site, each, expect, fill, key, put, revision, signed};

const KEYS: usize = 50_000;
const WORK: &str = "50,000 keys";
/// The many options that return every key get fewer keys, which the client is slow to decode.
const FEW_KEYS: usize = 10_000;
const PREFIX: &str = "/keys/";
const END: &str = "/keys0";
const PAGE: usize = 500;

pub(super) async fn run(site: &Site<'_>) -> Result<()> {
    let keys = site.scaled(KEYS);
    let empty = revision(&site.client).await?;
    let few = site.fill(PREFIX, site.scaled(FEW_KEYS)).await?;
    options(site, few.midpoint(empty)).await;
    let rest = site.scaled(FEW_KEYS)..keys;
    let filled = fill(&site.client, rest, 100, |at| put(PREFIX, at, None)).await?;
    at_revision(site, "", 0).await;
    transactions(site).await;
    site.fill(PREFIX, keys).await?;
    at_revision(site, "old-", filled).await;
    Ok(())
}

fn all() -> GetOptions {
    GetOptions::new().with_range(END)
}

async fn list(site: &Site<'_>, name: &str, work: &str, options: GetOptions, expected: usize) {
    site.read(name, work, async || {
        let listed = site.kv().get(PREFIX, Some(options.clone())).await?;
        ensure(listed.count() > 0, || "the count is 0".to_owned())?;
        expect(listed.kvs().len(), expected)
    })
    .await;
}

async fn at_revision(site: &Site<'_>, age: &str, revision: i64) {
    let keys = site.scaled(KEYS);
    let name = |name| format!("{age}{name}");
    let all = || all().with_revision(revision);
    for (row, options, expected) in [
        ("all", all(), keys),
        ("keys-only", all().with_keys_only(), keys),
        ("count-only", all().with_count_only(), 0),
        ("limit", all().with_limit(signed(PAGE)), PAGE),
    ] {
        list(site, &name(row), WORK, options, expected).await;
    }
    let one = || GetOptions::new().with_revision(revision);
    for (row, prefix, options, expected) in [
        ("get", PREFIX, one(), 1),
        ("get-serializable", PREFIX, one().with_serializable(), 1),
        ("get-missing", "/keys/0-", one(), 0),
    ] {
        let get = async |at| {
            let read = site.kv().get(key(prefix, at), Some(options.clone())).await;
            Ok(read?.kvs().len() == expected)
        };
        let gets = async || each(site.scaled(CALLS), get).await;
        site.read(&name(row), "1,000 calls", gets).await;
    }
    // Each descending page makes etcd sort the rest, so that row lists only a quarter of the keys.
    for (row, end, order, work) in [
        ("pages", END, Ascend, "50,000 keys, 500 a page"),
        ("pages-descending", "/keys/4", Descend, "12,500 keys"),
    ] {
        let options = all().with_sort(SortTarget::Key, order);
        let pages = async || pages(site, end, options.clone(), order == Descend).await;
        site.read(&name(row), work, pages).await;
    }
    site.read(&name("stream"), WORK, async || {
        let mut stream = site.kv().get_stream(PREFIX, Some(all())).await?;
        let mut listed = 0;
        while let Some(part) = stream.message().await? {
            listed += part.kvs().len();
        }
        expect(listed, keys)
    })
    .await;
}

async fn pages(site: &Site<'_>, end: &str, options: GetOptions, descends: bool) -> Result<()> {
    let (mut from, mut end) = (Vec::from(PREFIX), Vec::from(end));
    let (mut total, mut listed) = (None, 0);
    loop {
        let options = options.clone().with_limit(signed(PAGE)).with_range(&*end);
        let page = site.kv().get(&*from, Some(options)).await?;
        let total = *total.get_or_insert(page.count());
        listed += page.kvs().len();
        match page.kvs().last().filter(|_| page.more()) {
            Some(last) if descends => end = last.key().to_vec(),
            Some(last) => from = [last.key(), b"\0"].concat(),
            None => return expect(listed, usize::try_from(total)?.max(1)),
        }
    }
}

/// `middle` is the revision that half of the keys are newer than.
async fn options(site: &Site<'_>, middle: i64) {
    use SortTarget::{Create, Key, Mod, Value, Version};
    let keys = site.scaled(FEW_KEYS);
    let half = keys / 2;
    let sort = |target, order| all().with_sort(target, order);
    for (name, options, expected) in [
        ("serializable", all().with_serializable(), keys),
        ("from-key", GetOptions::new().with_from_key(), keys),
        ("sort-descending", sort(Key, Descend), keys),
        ("sort-version", sort(Version, Ascend), keys),
        ("sort-create", sort(Create, Ascend), keys),
        ("sort-mod", sort(Mod, Descend), keys),
        ("sort-value", sort(Value, Ascend), keys),
        ("sort-keys-only", sort(Mod, Ascend).with_keys_only(), keys),
        ("last-key", sort(Key, Descend).with_limit(1), 1),
        ("first-created", sort(Create, Ascend).with_limit(1), 1),
        ("last-modified", sort(Mod, Descend).with_limit(1), 1),
        ("least-value", sort(Value, Ascend).with_limit(1), 1),
        ("min-mod", all().with_min_mod_revision(middle + 1), half),
        ("max-mod", all().with_max_mod_revision(middle), half),
        (
            "min-create",
            all().with_min_create_revision(middle + 1),
            half,
        ),
        ("max-create", all().with_max_create_revision(middle), half),
        ("filter-all", all().with_min_mod_revision(middle * 3), 0),
    ] {
        list(site, name, "10,000 keys", options, expected).await;
    }
}

async fn transactions(site: &Site<'_>) {
    site.read("in-txn", WORK, async || {
        let txn = Txn::new().and_then([TxnOp::get(PREFIX, Some(all()))]);
        let listed = match site.kv().txn(txn).await?.op_responses().first() {
            Some(TxnOpResponse::Get(listed)) => listed.kvs().len(),
            _ => 0,
        };
        expect(listed, site.scaled(KEYS))
    })
    .await;
    let (equal, differs) = (CompareOp::Equal, CompareOp::NotEqual);
    for (name, compare) in [
        ("compare-version", Compare::version(PREFIX, equal, 1)),
        ("compare-mod", Compare::mod_revision(PREFIX, differs, 1)),
        ("compare-lease", Compare::lease(PREFIX, equal, 0)),
        ("compare-value", Compare::value(PREFIX, differs, "other")),
    ] {
        let txn = Txn::new().when([compare.with_range(END)]);
        site.read(name, WORK, async || {
            let holds = site.kv().txn(txn.clone()).await?.succeeded();
            ensure(holds, || "the comparison failed".to_owned())
        })
        .await;
    }
}
