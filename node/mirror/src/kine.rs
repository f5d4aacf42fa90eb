//! Builds a snapshot file from kine, which writes none, by listing its keys at one revision.
//!
//! kine does not report its version, and the versions list differently:
//!
//! | kine | order | range |
//! |---|---|---|
//! | before 0.11.9 | by revision | a prefix that ends in `/`, as a pattern of SQL's `LIKE` |
//! | before 0.16.3 | by the database's collation | the same |
//! | later | the same | any, unless it is open |
//!
//! The copy therefore assumes no order. Each page continues after the last key of the previous
//! page, and a key is identified by its revision, which is unique in kine. The result is then
//! checked against kine's counts and against a second listing.
//!
//! Keys that start with a byte above `0x7e` cannot be listed.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use prost::Message as _;
use standby_archive::{Error, Result};
use standby_control::mirror::SOURCE_UNSUPPORTED;
use standby_etcd::pb::etcdserverpb::{RangeRequest, RangeResponse};
use standby_etcd::pb::mvccpb::KeyValue;
use standby_etcd::state::write_snapshot;
use tonic::{Code, Status};
use xxhash_rust::xxh3::xxh3_64;

use crate::connection::{is_oversized, within};
use crate::limits::{PAGE_KEYS, RESPONSE_BYTES_MAX, SCAN_TIMEOUT};
use crate::source::Source;
use crate::volume::volume_error;

/// The `key` and `range_end` of a request.
#[derive(Clone, Copy)]
struct Range {
    from: &'static str,
    to: &'static str,
}

impl Range {
    const fn new(from: &'static str, to: &'static str) -> Self {
        Self { from, to }
    }
}

/// The prefix `%/`. As a pattern, it matches every key that contains a `/`.
const PATTERN: Range = Range::new("%/", "%0");
/// The keys that start with `/`. This is a prefix, so every version of kine can list it.
const SLASH_PREFIX: Range = Range::new("/", "0");
/// The keys that start with an ASCII character.
const ASCII_RANGES: [Range; 3] = [
    SLASH_PREFIX,
    Range::new("\x01", "/"),
    Range::new("0", "\x7f"),
];
const ALL_KEYS: Range = Range::new("\0", "\0");
/// The keys in which kine and the apiserver record the last compaction. They are not copied,
/// because the revision jump makes them obsolete.
const COMPACTION_KEYS: [&str; 2] = ["compact_rev_key", "compact_rev_key_apiserver"];

/// The one call that a copy needs.
trait Kine {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status>;
}

impl Kine for Source {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.kv().range(request).await?.into_inner())
    }
}

/// Where a key is in the spool.
struct Spooled {
    offset: u64,
    size: usize,
    hash: u64,
}

/// kine's keys at one revision.
struct Listing {
    revision: i64,
    spool: File,
    /// The keys by revision, which is the order that a snapshot needs.
    keys: BTreeMap<i64, Spooled>,
    /// Says which keys may be missing, if any may be.
    warning: Option<&'static str>,
}

/// Returns the snapshot file, and a warning if it may lack keys.
pub(crate) async fn download(source: &Source, dir: &Path) -> Result<(File, Option<&'static str>)> {
    let temporary = || tempfile::tempfile_in(dir).map_err(volume_error);
    let listing = Listing::read(source, temporary()?).await?;
    let mut file = BufWriter::new(temporary()?);
    // kine's lease IDs are their TTLs.
    write_snapshot(listing.revision, || listing.keys(), |id| id, &mut file)
        .map_err(volume_error)?;
    let file = file.into_inner();
    let file = file.map_err(|error| volume_error(error.into_error()))?;
    Ok((file, listing.warning))
}

fn request(Range { from, to }: Range, limit: i64, revision: i64) -> RangeRequest {
    RangeRequest {
        key: from.into(),
        range_end: to.into(),
        limit,
        revision,
        ..RangeRequest::default()
    }
}

/// Reads a page. The limit shrinks until the page fits in a response.
async fn page(kine: &impl Kine, request: &mut RangeRequest) -> Result<RangeResponse> {
    let reading = async {
        loop {
            match kine.range(request.clone()).await {
                Err(status) if is_oversized(&status) && request.limit > 1 => request.limit /= 2,
                result => return result,
            }
        }
    };
    within(SCAN_TIMEOUT, "list kine's keys", reading).await
}

/// Whether a call failed without an answer from kine.
fn is_outage(status: &Status) -> bool {
    let codes = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled];
    codes.contains(&status.code()) || std::error::Error::source(status).is_some()
}

fn unreliable(what: &str) -> Error {
    let message = format!("kine {what}, so a copy could lack keys; upgrade kine, and try again");
    Error::new(SOURCE_UNSUPPORTED, message)
}

/// Passes each key of the request's range to `visit` once.
async fn list(
    kine: &impl Kine,
    mut request: RangeRequest,
    mut visit: impl FnMut(KeyValue) -> Result<()>,
) -> Result<()> {
    let mut seen = HashSet::new();
    let mut counted = 0;
    loop {
        let page = page(kine, &mut request).await?;
        let before = seen.len();
        // Before kine 0.11.4, a page's count is only a lower bound.
        counted = counted.max(page.count);
        for kv in page.kvs {
            request.key = [&kv.key[..], &[0]].concat().into();
            // Some versions repeat the last key of the previous page.
            if seen.insert(kv.mod_revision) {
                visit(kv)?;
            }
        }
        let listed = seen.len();
        if !page.more {
            if usize::try_from(counted).is_ok_and(|counted| counted > listed) {
                let what = format!("counts {counted} keys, but lists only {listed}");
                return Err(unreliable(&what));
            }
            return Ok(());
        }
        if listed == before {
            return Err(unreliable("repeats a page of its keys"));
        }
    }
}

impl Listing {
    async fn read(kine: &impl Kine, spool: File) -> Result<Self> {
        // These two requests only find the revision and how kine treats a range. Their keys are not
        // copied, because a page's keys can be older than its header.
        let first = page(kine, &mut request(SLASH_PREFIX, 1, 0)).await?;
        let revision = first.header.unwrap_or_default().revision;
        let matched = page(kine, &mut request(PATTERN, 1, revision)).await?.kvs;
        let has_patterns = matched.iter().any(|kv| !kv.key.starts_with(b"%/"));
        let ranges = if has_patterns {
            &[PATTERN]
        } else {
            &ASCII_RANGES[..]
        };
        let mut listing = Self {
            revision,
            spool,
            keys: BTreeMap::new(),
            warning: None,
        };
        listing.spool_keys(kine, ranges).await?;
        listing.compare(kine, ranges).await?;
        listing.warning = if has_patterns {
            Some(
                "kine before 0.16.3 cannot list keys that contain no `/`, so the copy lacks any; \
                 Kubernetes needs none",
            )
        } else {
            listing.check_total(kine).await?
        };
        Ok(listing)
    }

    async fn spool_keys(&mut self, kine: &impl Kine, ranges: &[Range]) -> Result<()> {
        let mut offset = 0;
        for range in ranges {
            list(kine, request(*range, PAGE_KEYS, self.revision), |kv| {
                let record = kv.encode_to_vec();
                let size = record.len();
                let hash = xxh3_64(&record);
                let spooled = Spooled { offset, size, hash };
                self.keys.insert(kv.mod_revision, spooled);
                offset += size as u64;
                self.spool.write_all(&record).map_err(volume_error)
            })
            .await?;
        }
        Ok(())
    }

    /// Lists the keys again, and fails if the result differs. The pages take about half of the
    /// largest response, so they end at other keys than those of the first listing, and a small
    /// database needs only one.
    async fn compare(&self, kine: &impl Kine, ranges: &[Range]) -> Result<()> {
        let bytes: usize = self.keys.values().map(|spooled| spooled.size).sum();
        let average = bytes.div_ceil(self.keys.len().max(1)).max(1);
        // The limit is made odd, so that it is never 0, and never equals the first listing's.
        let limit = i64::try_from(RESPONSE_BYTES_MAX / 2 / average).expect("it is small") | 1;
        let mut seen = HashSet::new();
        for range in ranges {
            list(kine, request(*range, limit, self.revision), |kv| {
                let first = self.keys.get(&kv.mod_revision).map(|spooled| spooled.hash);
                if first != Some(xxh3_64(&kv.encode_to_vec())) {
                    let key = kv.key.escape_ascii();
                    let what = format!("gives two listings that differ at \"{key}\"");
                    return Err(unreliable(&what));
                }
                seen.insert(kv.mod_revision);
                Ok(())
            })
            .await?;
        }
        let first = self.keys.len();
        let second = seen.len();
        if first != second {
            let what = format!("lists first {first} keys and then {second}");
            return Err(unreliable(&what));
        }
        Ok(())
    }

    /// Compares the listing with kine's count of all keys. Returns a warning if kine cannot count
    /// them.
    async fn check_total(&self, kine: &impl Kine) -> Result<Option<&'static str>> {
        let mut all = request(ALL_KEYS, 0, self.revision);
        all.count_only = true;
        let counting = async {
            match kine.range(all).await {
                Ok(response) => Ok(response.count),
                Err(status) if is_outage(&status) => Err(status),
                // Older versions answer this with 0 or an error.
                Err(_) => Ok(0),
            }
        };
        let counted = within(SCAN_TIMEOUT, "count kine's keys", counting).await?;
        let listed = self.keys.len();
        match usize::try_from(counted).unwrap_or(0) {
            0 => Ok(Some(
                "this kine cannot count all its keys, so the copy may lack some that do not start \
                 with `/`; Kubernetes needs none",
            )),
            counted if counted > listed => {
                let message = format!(
                    "kine has {counted} keys, but lists only {listed}; keys must start with an \
                     ASCII character"
                );
                Err(Error::new(SOURCE_UNSUPPORTED, message))
            }
            _ => Ok(None),
        }
    }

    /// The keys to store, by ascending revision.
    fn keys(&self) -> impl Iterator<Item = std::io::Result<KeyValue>> {
        let keys = self.keys.values().map(|spooled| {
            let mut record = vec![0; spooled.size];
            self.spool.read_exact_at(&mut record, spooled.offset)?;
            let mut kv = KeyValue::decode(&record[..])?;
            // kine does not count versions, but in a snapshot version 0 marks a deletion.
            kv.version = kv.version.max(1);
            if kv.create_revision == 0 {
                kv.create_revision = kv.mod_revision;
            }
            Ok(kv)
        });
        let is_obsolete = |kv: &KeyValue| COMPACTION_KEYS.iter().any(|key| kv.key == key);
        keys.filter(move |kv| !kv.as_ref().is_ok_and(is_obsolete))
    }
}

#[cfg(test)]
mod tests;
