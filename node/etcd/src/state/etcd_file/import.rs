//! Fills a state from a snapshot of etcd 3.4 to 3.7. The file is untrusted, and is checked
//! completely before the first write.

use std::collections::HashSet;
use std::fmt;

use bytes::Bytes;
use prost::Message as _;
use standby_bbolt::{Database, Source};
use standby_core::{Epoch, Index, Position};
use standby_interface::{MachineError, StateMachine as _};
use standby_store::engine::Pair;

use super::{
    ALARM_BUCKET, AUTH_BUCKETS, EtcdLease, FINISHED_COMPACTION_KEY, KEY_BUCKET, LEASE_BUCKET,
    META_BUCKET, SCHEDULED_COMPACTION_KEY, STORAGE_VERSION_KEY, parse_record_key,
};
use crate::auth::AuthStore;
use crate::limits::{
    IMPORT_REVISION_MAX, MAX_LEASE_TTL_S, MEMORY_LEASE_BYTES, MIN_LEASE_TTL_S, SNAPSHOT_CHUNK_BYTES,
};
use crate::memory::{Footprint, Memory};
use crate::pb::etcdserverpb::{AlarmMember, AlarmType};
use crate::pb::mvccpb::KeyValue;
use crate::pb::statepb;
use crate::state::index::Rev;
use crate::state::write::Head;
use crate::state::{EtcdState, records, snapshot};

/// The position of an imported state. It is above the start, so that other nodes get a snapshot.
const POSITION: Position = Position::new(Epoch(0), Index(1));
/// The values of `storageVersion`, which exists from etcd 3.6 on, that can be read.
const STORAGE_VERSIONS: [&str; 3] = ["3.5.", "3.6.", "3.7."];

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file is unreadable, damaged, or no bbolt database.
    #[error(transparent)]
    File(#[from] standby_bbolt::Error),
    /// The file has no checksum.
    #[error(
        "the file does not end with a checksum, so it is incomplete or a copy of etcd's db file; \
         use `etcdctl snapshot save`, or skip the hash check for the db file of a stopped etcd"
    )]
    NoChecksum,
    /// Another program wrote the database.
    #[error("the file is a bbolt database, but not etcd's: it has no bucket \"{0}\"")]
    NotEtcd(String),
    /// A later etcd wrote the file.
    #[error("the file has etcd's storage version \"{0}\", but only 3.4 to 3.7 are supported")]
    Version(String),
    /// A pair is not what etcd writes.
    #[error("the file is damaged: {0}")]
    Invalid(String),
    /// The source had found a difference between its members.
    #[error(
        "the file was taken while etcd's CORRUPT alarm was active: its members differed, or a \
         cutover had frozen it and the new cluster has newer data. To use the file anyway, start a \
         temporary etcd from it (`etcdutl snapshot restore`), run `etcdctl alarm disarm` there, and \
         take a new snapshot"
    )]
    CorruptAlarm,
    /// The state could not be written.
    #[error(transparent)]
    State(#[from] MachineError),
}

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportSummary {
    /// The current revision.
    pub revision: i64,
    /// The compacted revision; -1 before the first compaction.
    pub compacted: i64,
    /// The number of versions of keys, including deletions.
    pub versions: u64,
    /// The number of leases.
    pub leases: u64,
    /// The size of the data.
    pub bytes: u64,
}

impl fmt::Display for ImportSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let revision = self.revision;
        let versions = self.versions;
        let leases = self.leases;
        write!(
            f,
            "revision {revision}, {versions} versions of keys, {leases} leases"
        )
    }
}

/// A file that was checked completely and can be imported.
pub struct Import {
    database: Database,
    summary: ImportSummary,
}

type Emit<'a> = &'a mut dyn FnMut(Pair) -> Result<(), ImportError>;

impl Import {
    /// Whether `file` starts like a snapshot, even if it is damaged.
    pub fn recognizes(file: impl Source) -> bool {
        use standby_bbolt::Error::{Io, NotBbolt};
        !matches!(Database::open(file), Err(Io(_) | NotBbolt))
    }

    /// Checks a snapshot. Without `check_hash`, it may also be the `db` file of a stopped etcd.
    pub fn check(file: impl Source, check_hash: bool) -> Result<Self, ImportError> {
        let database = Database::open(file)?;
        if check_hash && database.has_checksum() {
            database.verify_checksum()?;
        }
        let summary = convert(&database, &mut |_| Ok(()))?;
        // Last, because it is the least specific cause.
        if check_hash && !database.has_checksum() {
            return Err(ImportError::NoChecksum);
        }
        Ok(Self { database, summary })
    }

    /// What the file holds.
    pub const fn summary(&self) -> ImportSummary {
        self.summary
    }

    /// Whether the file's key index and leases exceed their share of `memory`. It takes a fraction
    /// of that share, whereas building the index could get the process killed.
    pub fn exceeds(&self, memory: &Memory) -> Result<bool, ImportError> {
        if memory.limit().is_none() {
            return Ok(false);
        }
        let mut needed = Footprint::live(self.summary.leases * MEMORY_LEASE_BYTES);
        let mut keys = HashSet::new();
        for pair in pairs_of(&self.database, KEY_BUCKET)? {
            if needed.total() >= memory.state_max() {
                break;
            }
            let (_, record) = pair?;
            let key = KeyValue::decode(record).unwrap_or_default().key;
            needed = needed + Footprint::versions(1);
            if keys.insert(xxhash_rust::xxh3::xxh3_64(&key)) {
                needed = needed + Footprint::key(&key, 0);
            }
        }
        Ok(needed.total() >= memory.state_max())
    }

    /// Durably replaces `state` with the file's contents. After a failure or a crash, it is as it
    /// was before.
    pub fn run(&self, state: &mut EtcdState) -> Result<(), ImportError> {
        state.begin_restore()?;
        let mut pairs = Vec::new();
        let mut bytes = 0;
        let converted = convert(&self.database, &mut |(key, value)| {
            bytes += key.len() + value.len();
            pairs.push(statepb::Pair { key, value });
            if bytes >= SNAPSHOT_CHUNK_BYTES {
                bytes = 0;
                state.restore_chunk(snapshot::plain_chunk(std::mem::take(&mut pairs)))?;
            }
            Ok(())
        });
        let written = converted.and_then(|summary| {
            if summary != self.summary {
                return Err(invalid("it changed while it was being imported"));
            }
            Ok(state.restore_chunk(snapshot::plain_chunk(pairs))?)
        });
        if written.is_err() {
            state.suspend_restore()?;
            return written;
        }
        Ok(state.finish_restore(POSITION)?)
    }
}

fn invalid(problem: impl Into<String>) -> ImportError {
    ImportError::Invalid(problem.into())
}

/// The pairs of a bucket that etcd creates on demand, or that tools remove.
fn pairs_of(
    database: &Database,
    bucket: &[u8],
) -> Result<impl Iterator<Item = Result<Pair, standby_bbolt::Error>> + use<>, ImportError> {
    Ok(database.bucket(bucket)?.into_iter().flatten())
}

/// Emits the state's pairs in key order.
fn convert(database: &Database, emit: Emit<'_>) -> Result<ImportSummary, ImportError> {
    for bucket in [KEY_BUCKET, META_BUCKET] {
        if database.bucket(bucket)?.is_none() {
            return Err(ImportError::NotEtcd(bucket.escape_ascii().to_string()));
        }
    }
    let mut head = read_meta(database)?;
    check_alarms(database)?;
    let mut bytes = 0;
    let emit: Emit<'_> = &mut |(key, value)| {
        bytes += (key.len() + value.len()) as u64;
        emit((key, value))
    };
    let (versions, bump) = convert_records(database, &mut head, emit)?;
    let leases = convert_leases(database, emit)?;
    if let Some(bump) = bump {
        emit((records::META_BUMP.into(), records::encode_number(bump)))?;
    }
    // The swept revision stays unset, because etcd may not have finished the compaction.
    for (key, number) in [
        (records::META_COMPACTED, head.compacted),
        (records::META_REVISION, head.revision),
    ] {
        emit((key.into(), records::encode_number(number)))?;
    }
    convert_auth(database, emit)?;
    Ok(ImportSummary {
        revision: head.revision,
        compacted: head.compacted,
        versions,
        leases,
        bytes,
    })
}

fn parse_revision(key: &[u8]) -> Result<(Rev, bool), ImportError> {
    let parsed = parse_record_key(key);
    let parsed = parsed.filter(|(rev, _)| (0..=IMPORT_REVISION_MAX).contains(&rev.main));
    parsed.ok_or_else(|| invalid(format!("\"{}\" is not a revision", excerpt(key))))
}

fn excerpt(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(32)].escape_ascii().to_string()
}

/// Checks the storage version. Returns the head of a file without records.
fn read_meta(database: &Database) -> Result<Head, ImportError> {
    let mut head = Head::EMPTY;
    for pair in pairs_of(database, META_BUCKET)? {
        let (key, value) = pair?;
        let is_known = |version: &&str| value.starts_with(version.as_bytes());
        if key == FINISHED_COMPACTION_KEY || key == SCHEDULED_COMPACTION_KEY {
            let (rev, _) = parse_revision(&value)?;
            head.compacted = head.compacted.max(rev.main);
        } else if key == STORAGE_VERSION_KEY && !STORAGE_VERSIONS.iter().any(is_known) {
            return Err(ImportError::Version(excerpt(&value)));
        }
    }
    // A compaction may have deleted the last records.
    head.revision = head.revision.max(head.compacted);
    Ok(head)
}

fn check_alarms(database: &Database) -> Result<(), ImportError> {
    for pair in pairs_of(database, ALARM_BUCKET)? {
        let (key, _) = pair?;
        let alarm = AlarmMember::decode(key);
        if alarm.is_ok_and(|alarm| alarm.alarm() == AlarmType::Corrupt) {
            return Err(ImportError::CorruptAlarm);
        }
    }
    Ok(())
}

/// Emits the records, and raises `head` to the last one. Returns their number, and the revision of
/// the last bump.
fn convert_records(
    database: &Database,
    head: &mut Head,
    emit: Emit<'_>,
) -> Result<(u64, Option<i64>), ImportError> {
    let mut count = 0;
    let mut bump = None;
    let mut last = Rev::end_of(0);
    for pair in pairs_of(database, KEY_BUCKET)? {
        let (key, value) = pair?;
        let (rev, is_tombstone) = parse_revision(&key)?;
        let Rev { main, sub } = rev;
        let damaged = |problem| invalid(format!("the record of revision {main}.{sub} {problem}"));
        if rev <= last {
            return Err(damaged("is out of order"));
        }
        last = rev;
        head.revision = head.revision.max(main);
        // `etcdutl snapshot restore --bump-revision` marks the new revision with an empty record.
        if value.is_empty() && main <= head.compacted {
            bump = Some(main);
            continue;
        }
        let kv = KeyValue::decode(value.clone()).map_err(|_| damaged("cannot be decoded"))?;
        let is_consistent = if is_tombstone {
            records::is_tombstone(&kv)
        } else {
            kv.mod_revision == main
                && (1..=main).contains(&kv.create_revision)
                && (1..=IMPORT_REVISION_MAX).contains(&kv.version)
        };
        if kv.key.is_empty() || !is_consistent {
            return Err(damaged("has no key, or contradicts its revision"));
        }
        emit((records::record_key(rev), value))?;
        count += 1;
    }
    Ok((count, bump))
}

/// Emits the leases, and returns their number. Each starts again with its full TTL.
fn convert_leases(database: &Database, emit: Emit<'_>) -> Result<u64, ImportError> {
    let mut count = 0;
    for pair in pairs_of(database, LEASE_BUCKET)? {
        let (key, value) = pair?;
        let is_valid = |lease: &EtcdLease| {
            lease.id != 0
                && records::decode_number(&key) == Some(lease.id)
                && lease.ttl_s <= MAX_LEASE_TTL_S
        };
        let lease = EtcdLease::decode(value).ok().filter(is_valid);
        let lease =
            lease.ok_or_else(|| invalid(format!("lease \"{}\" is invalid", excerpt(&key))))?;
        let stored = statepb::Lease {
            ttl_s: lease.ttl_s.max(MIN_LEASE_TTL_S),
            granted_index: POSITION.index.0,
        };
        emit((records::lease_key(lease.id), stored.encode_to_vec().into()))?;
        count += 1;
    }
    Ok(count)
}

/// Emits the auth state, unless it is the one that every etcd starts with.
fn convert_auth(database: &Database, emit: Emit<'_>) -> Result<(), ImportError> {
    let is_initial = |bucket: &[u8], (key, value): &Pair| match (bucket, &key[..]) {
        (b"auth", b"authRevision") => matches!(records::decode_number(value), Some(0 | 1)),
        (b"auth", b"authEnabled") => value[..] == [0],
        _ => false,
    };
    let mut is_used = false;
    for (bucket, _) in AUTH_BUCKETS {
        for pair in pairs_of(database, bucket)? {
            is_used |= !is_initial(bucket, &pair?);
        }
    }
    if !is_used {
        return Ok(());
    }
    let mut store = AuthStore::default();
    for (bucket, prefix) in AUTH_BUCKETS {
        for pair in pairs_of(database, bucket)? {
            let (key, value) = pair?;
            let key = Bytes::from([prefix, &key[..]].concat());
            store
                .set(&key, Some(&value))
                .map_err(ImportError::Invalid)?;
            emit((key, value))?;
        }
    }
    Ok(())
}
