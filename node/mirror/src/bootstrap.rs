//! Fills an empty state from the running source. Its temporary files have no names, so a killed
//! process leaves none.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use standby_archive::{Error, Result};
use standby_control::archive::INVALID_SNAPSHOT;
use standby_control::mirror::{
    SOURCE_ALARM, SOURCE_COMPACTED, SOURCE_EXCEEDS_MEMORY, SOURCE_EXCEEDS_QUOTA,
    SOURCE_EXCEEDS_VOLUME, SOURCE_UNSUPPORTED,
};
use standby_etcd::interface::Etcd;
use standby_etcd::pb::etcdserverpb::SnapshotRequest;
use standby_etcd::pb::mirrorpb::Mirroring;
use standby_etcd::state::{EtcdState, Import, ImportError};
use standby_store::disk::disk_space;

use crate::connection::{scan, unless, within};
use crate::limits::SCAN_TIMEOUT;
use crate::omissions::Omissions;
use crate::options::SourceOptions;
use crate::revisions::{backlog_warning, compacted};
use crate::source::Source;
use crate::spool::Spool;
use crate::volume::volume_error;
use crate::warning::warning_suffix;
use crate::{fingerprint, kine, v2};

/// How to copy a running etcd.
pub struct Bootstrap<'a> {
    /// The source.
    pub source: &'a SourceOptions,
    /// The data directory, which also holds the download.
    pub dir: &'a Path,
    /// The space that a node keeps free on a disk of a given size.
    pub reserve_bytes: fn(u64) -> u64,
    /// Whether the cluster will follow the source.
    pub follows: bool,
    /// Whether the revision will jump.
    pub jumps: bool,
    /// What the copy may lack.
    pub omissions: Omissions,
}

/// What was copied, for the command's message.
pub struct Copied {
    /// The source.
    pub description: String,
    /// Its [`fingerprint`](crate::fingerprint()) at the copied revision.
    pub fingerprint: String,
    /// Text to append to the message. Each remark in it starts with a semicolon.
    pub warnings: String,
}

fn import_error(error: ImportError) -> Error {
    let reason = match error {
        ImportError::State(error) => return volume_error(error),
        ImportError::CorruptAlarm => SOURCE_ALARM,
        ImportError::Version(_) => SOURCE_UNSUPPORTED,
        _ => INVALID_SNAPSHOT,
    };
    Error::new(reason, format!("the source's snapshot: {error}"))
}

impl Bootstrap<'_> {
    /// Fills `state`, which must be discarded after a failure. Blocks the thread while it imports.
    pub async fn run(&self, etcd: &Etcd, state: &mut EtcdState) -> Result<Copied> {
        let source = Source::connect(self.source, None).await?;
        tracing::info!(
            url = source.url,
            version = source.version,
            "copying the source"
        );
        let is_kine = unless(SOURCE_UNSUPPORTED, source.check_alarms(None).await)?.is_none();
        if is_kine && !self.jumps {
            let message = "the source is kine, whose history cannot be copied or followed; stop its \
                           clients, and use `revisions: Jump` (--revisions jump)";
            return Err(Error::new(SOURCE_UNSUPPORTED, message));
        }
        let mut warnings = String::new();
        let mut auth_digest = None;
        if !is_kine {
            let v2_keys = v2::finding(self.source, &source).await;
            warnings += &self.omissions.check_keys(v2_keys.as_deref())?;
            // The digest is read before the snapshot, so that no change between the two goes
            // unnoticed.
            auth_digest = Some(source.auth_digest().await?.digest);
        }
        let mut spool = None;
        if let Some(auth_digest) = auth_digest.filter(|_| self.follows) {
            source.check_not_proxy().await?;
            spool = Some(self.start_spool(&source).await?);
            state.follow_after_rebase(Mirroring {
                source_cluster_id: source.cluster_id,
                auth_digest,
                alarm_id: u64::from(rand::random::<u32>()) << 32,
                last: None,
            });
        }
        let (file, unlisted_keys) = if is_kine {
            kine::download(&source, self.dir).await?
        } else {
            (self.download(&source).await?, None)
        };
        warnings += &self.omissions.check_keys(unlisted_keys)?;
        let spare_bytes = self.import(file, !is_kine, etcd, state)?;
        let description = if is_kine {
            format!("kine at {}", source.url)
        } else {
            format!("etcd {} at {}", source.version, source.url)
        };
        // The token may expire during each of the long steps.
        let reconnect = async || Source::connect(self.source, Some(source.cluster_id)).await;
        if !is_kine {
            warnings += verify(&reconnect().await?, state).await?;
        }
        let source = reconnect().await?;
        warnings += &if let Some(spool) = spool {
            self.catch_up(&source, spool, state, spare_bytes).await?
        } else {
            let copied = state.view().current_revision();
            let writes = later_writes(&source, copied, auth_digest).await?;
            self.omissions.check_writes(writes)?
        };
        Ok(Copied {
            description,
            fingerprint: fingerprint::at_revision(&source, state.view().current_revision()),
            warnings,
        })
    }

    async fn start_spool(&self, source: &Source) -> Result<Spool> {
        // The snapshot and the data imported from it need their space first. The spool gets only a
        // quarter of the rest, because its revisions are later stored in the state as well.
        let import_bytes = source.file_bytes.saturating_mul(2);
        let spare = self.usable_bytes()?.saturating_sub(import_bytes);
        let file = tempfile::tempfile_in(self.dir).map_err(volume_error)?;
        Spool::start(source, file, spare / 4).await
    }

    /// Applies the writes that the source took during the copy, and returns warnings.
    async fn catch_up(
        &self,
        source: &Source,
        spool: Spool,
        state: &mut EtcdState,
        spare_bytes: u64,
    ) -> Result<String> {
        let imported = state.view().current_revision();
        let current = source.revision().await?;
        spool.apply(current, state, spare_bytes).await?;
        let copied = state.view().current_revision();
        let source = Source::connect(self.source, Some(source.cluster_id)).await?;
        if source.compacted_after(copied).await?.is_some() {
            return Err(compacted(copied + 1));
        }
        let mut warnings = if copied > imported {
            format!("; its snapshot had revision {imported}")
        } else {
            String::new()
        };
        warnings += &warning_suffix(backlog_warning(source.revision().await? - copied));
        Ok(warnings)
    }

    async fn download(&self, source: &Source) -> Result<File> {
        let doing = "download the source's snapshot";
        let mut blobs = scan(doing, source.maintenance().snapshot(SnapshotRequest {})).await?;
        let mut is_first = true;
        let mut file = tempfile::tempfile_in(self.dir).map_err(volume_error)?;
        while let Some(part) = within(SCAN_TIMEOUT, doing, blobs.message()).await? {
            if std::mem::take(&mut is_first) {
                self.check_space("snapshot", part.remaining_bytes)?;
            }
            file.write_all(&part.blob).map_err(volume_error)?;
        }
        Ok(file)
    }

    fn usable_bytes(&self) -> Result<u64> {
        let space = disk_space(self.dir).map_err(volume_error)?;
        let reserve = (self.reserve_bytes)(space.total_bytes);
        Ok(space.free_bytes.saturating_sub(reserve))
    }

    fn check_space(&self, what: &str, bytes: u64) -> Result<()> {
        let usable = self.usable_bytes()?;
        if bytes < usable {
            return Ok(());
        }
        let message = format!(
            "the source's {what} has {bytes} bytes, but the volume has space for {usable}; it must \
             hold both the snapshot and its data, so enlarge it, or compact and defragment the source"
        );
        Err(Error::new(SOURCE_EXCEEDS_VOLUME, message))
    }

    /// Imports the snapshot in `file`, and returns how many bytes of the quota are left.
    fn import(
        &self,
        file: File,
        has_checksum: bool,
        etcd: &Etcd,
        state: &mut EtcdState,
    ) -> Result<u64> {
        let quota = etcd.import_quota_bytes(state, file.metadata().map_err(volume_error)?.len());
        let import = Import::check(file, has_checksum).map_err(import_error)?;
        let summary = import.summary();
        let view = state.view();
        if let Some(quota) = quota.filter(|quota| summary.bytes >= *quota) {
            let message = format!(
                "the source holds {} bytes of data, but the quota is {quota}; raise the quota, or \
                 compact the source",
                summary.bytes
            );
            return Err(Error::new(SOURCE_EXCEEDS_QUOTA, message));
        }
        self.check_space("data", summary.bytes)?;
        if !import.exceeds(view.memory()).map_err(import_error)? {
            import.run(state).map_err(import_error)?;
            if !view.memory().is_full() {
                return Ok(quota.map_or(u64::MAX, |quota| quota - summary.bytes));
            }
        }
        let message = format!(
            "the key index of the source ({summary}) does not fit the memory limit of {} bytes; \
             raise the limit, or compact the source",
            view.memory().limit().unwrap_or(0)
        );
        Err(Error::new(SOURCE_EXCEEDS_MEMORY, message))
    }
}

/// Compares the copy with the source, and returns a remark if it cannot.
async fn verify(source: &Source, state: &EtcdState) -> Result<&'static str> {
    let view = state.view();
    let copied = view.current_revision();
    if source.is_proxy().await? {
        source.check_no_namespace(&view).await?;
    }
    let is_current = source.revision().await? == copied;
    let hashed = source.hash(if is_current { 0 } else { copied }).await;
    match unless(SOURCE_COMPACTED, hashed)? {
        Some(hash) if hash.revision == copied && hash.compacted == view.compacted_revision() => {
            source.check_hash(hash, view.hash_kv(copied).map_err(volume_error)?.hash)?;
            Ok("")
        }
        _ => Ok(
            "; the snapshot's checksum is right, but the source has changed too much for a \
             comparison of hashes",
        ),
    }
}

/// Describes what the source has taken since it had the revision `copied` and this `auth_digest`.
async fn later_writes(
    source: &Source,
    copied: i64,
    auth_digest: Option<u64>,
) -> Result<Option<String>> {
    let current = source.revision().await?;
    let change = match auth_digest {
        _ if current > copied => format!("has gone from revision {copied} to {current}"),
        Some(digest) if source.auth_digest().await?.digest != digest => {
            "has changed its users or roles".to_owned()
        }
        _ => return Ok(None),
    };
    Ok(Some(format!(
        "the source {change} during the copy, which lacks those writes"
    )))
}
