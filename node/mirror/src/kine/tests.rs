use bytes::Bytes;
use standby_etcd::pb::etcdserverpb::ResponseHeader;

use super::*;

/// Lists as a version of kine does, by its `pkg/server/list.go` and its SQL.
struct Model {
    minor: u32,
    /// In the order of a listing.
    rows: Vec<KeyValue>,
    /// Changes a response.
    fault: fn(&RangeRequest, &mut RangeResponse),
}

impl Model {
    /// A kine with `others` and 2,500 objects, which were not written in the order of their keys.
    fn new(minor: u32, others: &[&str]) -> Self {
        let name = |at: usize| format!("/registry/{}/{}", ["a", "B"][at % 2], at * 7_919 % 2_503);
        let others = others.iter().map(|key| (*key).to_owned());
        let keys = (0..2_500).map(name).chain(others).map(Bytes::from);
        let row = |(key, revision): (Bytes, i64)| KeyValue {
            value: key.clone(),
            key,
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            ..KeyValue::default()
        };
        let mut rows: Vec<_> = keys.zip(2..).map(row).collect();
        match minor {
            10 => {}
            // As with a collation that ignores case.
            13 => rows.sort_by_key(|kv| kv.key.to_ascii_lowercase()),
            _ => rows.sort_by_key(|kv| kv.key.clone()),
        }
        let fault = |_: &_, _: &mut _| {};
        Self { minor, rows, fault }
    }

    fn matching(&self, request: &RangeRequest) -> Vec<KeyValue> {
        let from = &request.key;
        let to = &request.range_end;
        let previous = from.strip_suffix(b"\0");
        let previous = self.rows.iter().position(|row| previous == Some(&row.key));
        let matches = |kv: &&KeyValue| match (self.minor, &to[..]) {
            (10 | 13, b"0") => kv.key.starts_with(b"/"),
            (10 | 13, b"%0") => kv.key.contains(&b'/'),
            (10 | 13, _) => false,
            (17, b"\0") => true,
            _ => (from..to).contains(&&kv.key),
        };
        let rest = &self.rows[previous.map_or(0, |at| at + 1)..];
        rest.iter().filter(matches).cloned().collect()
    }

    /// Returns the keys that the copy lacks, and its warning.
    async fn copy(&self) -> Result<(Vec<Bytes>, &'static str)> {
        let listing = Listing::read(self, tempfile::tempfile().unwrap()).await?;
        let copied: Vec<_> = listing.keys().map(Result::unwrap).collect();
        let mut rows = self.rows.clone();
        rows.sort_by_key(|kv| kv.mod_revision);
        let revisions: HashSet<_> = copied.iter().map(|kv| kv.mod_revision).collect();
        let is_copied = |kv: &KeyValue| revisions.contains(&kv.mod_revision);
        let (kept, lost): (Vec<_>, Vec<_>) = rows.into_iter().partition(is_copied);
        assert_eq!(copied, kept);
        Ok((
            lost.into_iter().map(|kv| kv.key).collect(),
            listing.warning.unwrap_or_default(),
        ))
    }
}

impl Kine for Model {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        let mut kvs = self.matching(&request);
        let found = i64::try_from(kvs.len()).unwrap();
        kvs.truncate(request.limit.try_into().unwrap());
        let mut response = RangeResponse {
            header: Some(ResponseHeader {
                revision: 9_000,
                ..ResponseHeader::default()
            }),
            kvs,
            more: found > request.limit,
            count: match self.minor {
                10 => found.min(request.limit + 1),
                _ => found,
            },
        };
        (self.fault)(&request, &mut response);
        Ok(response)
    }
}

#[tokio::test]
async fn every_version_is_copied_whole_or_with_a_warning_about_what_it_cannot_list() {
    for (minor, lost, warning) in [
        (10, &["plain", "compact_rev_key"][..], "contain no `/`"),
        (13, &["plain", "compact_rev_key"], "contain no `/`"),
        (16, &["compact_rev_key"], "cannot count"),
        (17, &["compact_rev_key"], ""),
    ] {
        let others = ["app/a", "!app/b", "plain", "compact_rev_key"];
        let (missing, warned) = Model::new(minor, &others).copy().await.unwrap();
        assert_eq!(missing, lost, "0.{minor}");
        assert!(warned.contains(warning), "0.{minor}: {warned}");
        assert_eq!(warned.is_empty(), warning.is_empty());
    }
}

#[tokio::test]
async fn a_repeated_key_is_copied_once() {
    let mut kine = Model::new(17, &[]);
    kine.fault = |_, page| page.kvs.extend(page.kvs.last().cloned());
    assert_eq!(kine.copy().await.unwrap(), (Vec::new(), ""));
}

async fn assert_refused(kine: &Model, cause: &str) {
    let error = kine.copy().await.unwrap_err();
    assert_eq!(error.reason, SOURCE_UNSUPPORTED);
    assert!(error.message.contains(cause), "{error}");
}

#[tokio::test]
async fn a_listing_that_loses_or_changes_keys_is_refused() {
    let mut old = Model::new(10, &[]);
    let mut new = Model::new(17, &["\u{e9}"]);
    assert_refused(&new, "must start with an ASCII character").await;

    // The old version's count cannot show this.
    old.fault = |request, page| {
        if request.key.ends_with(b"\0") {
            page.kvs.remove(0);
        }
    };
    assert_refused(&old, "two listings that differ at \"/registry/").await;
    new.fault = old.fault;
    assert_refused(&new, "counts 2500 keys, but lists only 2498").await;

    old.fault = |request, page| page.kvs[0].lease = request.limit;
    assert_refused(&old, "two listings that differ").await;
    old.fault = |request, page| {
        if request.limit > PAGE_KEYS {
            page.kvs.pop();
            page.count -= 1;
        }
    };
    assert_refused(&old, "first 2500 keys and then 2499").await;
    old.fault = |_, page| page.more = true;
    assert_refused(&old, "repeats a page").await;
}

#[tokio::test]
async fn an_outage_during_the_last_count_fails_the_copy() {
    struct Interrupted(Model);
    impl Kine for Interrupted {
        async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
            if request.count_only && request.range_end == "\0" {
                return Err(Status::unavailable("connection reset"));
            }
            self.0.range(request).await
        }
    }
    let kine = Interrupted(Model::new(17, &[]));
    let read = Listing::read(&kine, tempfile::tempfile().unwrap()).await;
    let error = read.err().expect("the count failed").to_string();
    assert!(error.contains("cannot count kine's keys"), "{error}");
}
