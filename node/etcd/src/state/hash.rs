//! Hashes of the state: etcd's `HashKV`, and a digest of everything.

use crc32c::{crc32c, crc32c_append};
use xxhash_rust::xxh3::Xxh3;

use super::etcd_file::{KEY_BUCKET, record_key};
use super::image::{Image, Record};
use super::{ReadView, records};
use crate::error::EtcdError;
use crate::limits::READ_ATTEMPTS;
use crate::pb::etcdserverpb::HashKvResponse;

/// The pairs that the digest omits. They depend on how the state was built, or are in the head.
const UNHASHED: [&[u8]; 6] = [
    records::META_APPLIED,
    records::META_COMPACTED,
    records::META_FORMAT,
    records::META_PARTIAL,
    records::META_REVISION,
    records::META_SWEPT,
];

impl ReadView {
    /// Computes etcd's hash of the history up to `revision`, or up to the current one if that is 0.
    /// The header carries only the current revision.
    ///
    /// # Errors
    /// etcd's errors for a compacted or future revision, and storage failures.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKvResponse, EtcdError> {
        self.hash_records(revision, true, &mut |_| true)
    }

    /// Computes the hash that nodes compare. It omits the record of a [bump](records::META_BUMP),
    /// as versions up to 0.2.0 do. `pace` gets each record's size, and returns whether to continue.
    pub(crate) fn hash_kv_paced(
        &self,
        revision: i64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<HashKvResponse, EtcdError> {
        self.hash_records(revision, false, pace)
    }

    fn hash_records(
        &self,
        revision: i64,
        with_bump: bool,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<HashKvResponse, EtcdError> {
        for _ in 0..READ_ATTEMPTS {
            let mut image = self.image()?;
            image.bump = image.bump.filter(|_| with_bump);
            let head = image.head;
            let revision = match revision {
                0 => head.revision,
                _ if revision > head.revision => return Err(EtcdError::FutureRevision),
                1.. if revision < head.compacted => return Err(EtcdError::Compacted),
                _ => revision,
            };
            let hash = image.hash_kv(revision, pace)?;
            if image.index_covers(revision.max(head.compacted)) {
                return Ok(HashKvResponse {
                    header: super::txn::header(head.revision),
                    hash,
                    compact_revision: head.compacted,
                    hash_revision: revision,
                });
            }
        }
        Err(EtcdError::Timeout)
    }
}

impl Image {
    /// The current revision.
    pub(crate) const fn revision(&self) -> i64 {
        self.head.revision
    }

    /// etcd hashes a record up to the compacted revision only if it is its key's version at
    /// `revision`, or if no key exists then. It never hashes a deletion at the compacted revision.
    fn hash_kv(&self, revision: i64, pace: &mut dyn FnMut(u64) -> bool) -> Result<u32, EtcdError> {
        let compacted = self.head.compacted;
        let mut hash = crc32c(KEY_BUCKET);
        // The hash for the case that no key exists, until one is found.
        let mut unfiltered = Some(hash);
        for record in self.etcd_records(revision) {
            let Record { rev, kv, encoded } = record?;
            if !pace(encoded.len() as u64) {
                return Err(EtcdError::Timeout);
            }
            let is_tombstone = records::is_tombstone(&kv);
            if is_tombstone && rev.main == compacted {
                continue;
            }
            let key = record_key(rev, is_tombstone);
            let extend = |hash| crc32c_append(crc32c_append(hash, &key), &encoded);
            let is_current =
                || encoded.is_empty() || self.version_at(&kv.key, revision) == Some(rev);
            unfiltered = unfiltered.filter(|_| !is_current()).map(extend);
            if rev.main > compacted || is_current() {
                hash = extend(hash);
            }
        }
        Ok(unfiltered.unwrap_or(hash))
    }

    /// A hash of the history, the leases, the alarms and the auth state.
    pub(crate) fn digest(&self) -> Result<u64, EtcdError> {
        let mut digest = Xxh3::new();
        digest.update(&self.head.revision.to_be_bytes());
        digest.update(&self.head.compacted.to_be_bytes());
        let mut add = |key: &[u8], value: &[u8]| {
            for part in [key, value] {
                digest.update(&(part.len() as u64).to_be_bytes());
                digest.update(part);
            }
        };
        for record in self.records(self.head.revision) {
            let record = record?;
            add(&records::record_key(record.rev), &record.encoded);
        }
        for pair in self.pairs_from(&[records::RECORD + 1]) {
            let (key, value) = pair?;
            if !UNHASHED.contains(&&key[..]) {
                add(&key, &value);
            }
        }
        Ok(digest.digest())
    }
}
