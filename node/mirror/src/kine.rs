//! Builds a snapshot file from kine, which writes none, by listing its keys at one revision.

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

use crate::bootstrap::volume_error;
use crate::connection::{is_oversized, within};
use crate::limits::{PAGE_KEYS, SCAN_TIMEOUT};
use crate::source::Source;

/// kine cannot page through an open range, and older versions list only prefixes that end in `/`.
const RANGES: [(&str, &str); 3] = [("/", "0"), ("\x01", "/"), ("0", "\x7f")];
/// Both kine's and the apiserver's record of the last compaction, which the jump makes obsolete.
const COMPACTION_KEYS: [&str; 2] = ["compact_rev_key", "compact_rev_key_apiserver"];

/// The keys so far. They arrive in key order, and a snapshot needs them by revision.
struct Listing {
    /// 0 until the first page.
    revision: i64,
    spool: File,
    /// Each key's revision, and its offset and size in the spool.
    records: Vec<(i64, u64, usize)>,
    listed: u64,
}

pub(crate) async fn download(source: &Source, dir: &Path) -> Result<File> {
    let temporary = || tempfile::tempfile_in(dir).map_err(volume_error);
    let mut listing = Listing {
        revision: 0,
        spool: temporary()?,
        records: Vec::new(),
        listed: 0,
    };
    let mut counted = 0;
    for range in RANGES {
        counted += listing.list(source, range).await?;
    }
    // Older versions answer this with 0 or an error.
    let counted = counted.max(source.count(listing.revision).await.unwrap_or(0));
    if listing.listed < counted {
        let message = format!(
            "kine has {counted} keys, but lists only {}; keys must start with an ASCII character",
            listing.listed
        );
        return Err(Error::new(SOURCE_UNSUPPORTED, message));
    }
    listing.records.sort_unstable();
    let keys = || {
        listing.records.iter().map(|&(_, offset, size)| {
            let mut record = vec![0; size];
            listing.spool.read_exact_at(&mut record, offset)?;
            Ok(KeyValue::decode(&record[..])?)
        })
    };
    let mut file = BufWriter::new(temporary()?);
    // kine's lease IDs are their TTLs.
    write_snapshot(listing.revision, keys, |id| id, &mut file).map_err(volume_error)?;
    file.into_inner()
        .map_err(|error| volume_error(error.into_error()))
}

/// Reads the next page. The limit shrinks until a page fits in a response.
async fn page(source: &Source, request: &mut RangeRequest) -> Result<RangeResponse> {
    let reading = async {
        loop {
            match source.kv().range(request.clone()).await {
                Err(status) if is_oversized(&status) && request.limit > 1 => request.limit /= 2,
                result => return result.map(tonic::Response::into_inner),
            }
        }
    };
    within(SCAN_TIMEOUT, "list kine's keys", reading).await
}

impl Listing {
    /// Adds the keys of a range, and returns how many kine counts in it.
    async fn list(
        &mut self,
        source: &Source,
        (from, to): (&'static str, &'static str),
    ) -> Result<u64> {
        let mut request = RangeRequest {
            key: from.into(),
            range_end: to.into(),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        let mut counted = 0;
        loop {
            request.revision = self.revision;
            let page = page(source, &mut request).await?;
            if self.revision == 0 {
                self.revision = page.header.unwrap_or_default().revision;
            }
            counted = counted.max(page.count.unsigned_abs());
            let start = request.key.clone();
            // Some versions repeat the last key of the previous page.
            for kv in page.kvs.into_iter().filter(|kv| kv.key >= start) {
                request.key = [&kv.key[..], &[0]].concat().into();
                self.add(kv)?;
            }
            if !page.more {
                return Ok(counted);
            } else if request.key == start {
                return Err(Error::new(
                    SOURCE_UNSUPPORTED,
                    "kine does not list its keys in order; upgrade it",
                ));
            }
        }
    }

    fn add(&mut self, mut kv: KeyValue) -> Result<()> {
        self.listed += 1;
        if COMPACTION_KEYS.iter().any(|key| kv.key == key) {
            return Ok(());
        }
        // kine counts no versions, and here version 0 is a deletion.
        kv.version = kv.version.max(1);
        if kv.create_revision == 0 {
            kv.create_revision = kv.mod_revision;
        }
        let record = kv.encode_to_vec();
        let offset = self.records.last().map_or(0, |it| it.1 + it.2 as u64);
        self.records.push((kv.mod_revision, offset, record.len()));
        self.spool.write_all(&record).map_err(volume_error)
    }
}
