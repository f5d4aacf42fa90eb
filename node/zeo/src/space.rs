//! Admits a write only if it can be applied. A committed entry that does not fit stops every node,
//! and the file system does not yet show what earlier votes were promised.
//!
//! In ZODB, deleting content is a commit like any other, and may even create objects. So a full disk
//! must still take some commits, and cannot tell which. It rations its reserve instead:
//!
//! - Commits without blobs may use half of it. Each pack that a client requests releases half of what
//!   is then left, so a writer that goes on cannot take the administrator's way out.
//! - A connection must leave as much of that ration as it has committed, so it cannot lock the others out.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use standby_core::texts::DISK_TOO_FULL;
use standby_core::texts::zeo::OUT_OF_INODES;
use standby_interface::{Limit, ReplicationError, ReserveUse, Writer};
use standby_store::disk::{Inodes, disk_space};
use standby_store::volume::Volume;
use standby_zeo_protocol::Exception;

use crate::commit::{ClientId, Transaction};
use crate::errors::{Failure, transaction_error};
use crate::limits::{BLOB_DIR_RESERVE_BYTES, BLOCK_BYTES, INDEX_ENTRY_BYTES};

/// An upper bound on what applying a command takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Need {
    bytes: u64,
    /// The files and directories of blobs.
    inodes: u64,
    /// The contents of blobs, which are copied if their directory is external.
    blob_bytes: u64,
    reserve: ReserveUse,
    /// The connection whose ration of the reserve pays for a commit that does not fit otherwise.
    payer: Option<ClientId>,
}

impl Need {
    pub(crate) fn of_piece(bytes: usize, is_blob: bool) -> Self {
        Self {
            bytes: bytes as u64,
            inodes: is_blob.into(),
            blob_bytes: 0,
            payer: None,
            // The vote decides on the transaction, and a refusal frees its stage.
            reserve: if is_blob {
                ReserveUse::None
            } else {
                ReserveUse::All
            },
        }
    }

    /// A commit copies the staged records, and links each blob below a directory for each byte of
    /// its oid. Some file systems count a link as an inode.
    pub(crate) fn of_commit(transaction: &Transaction, blob_bytes: u64, client: ClientId) -> Self {
        let mut inodes = 0;
        let mut previous = None;
        for oid in transaction.blob_oids() {
            let differing = previous
                .replace(oid.0)
                .map_or(u64::MAX, |previous| previous ^ oid.0);
            let directories = 8 - differing.leading_zeros() / 8;
            inodes += 1 + u64::from(directories);
        }
        let bytes = transaction.size() + transaction.written() as u64 * INDEX_ENTRY_BYTES;
        Self {
            bytes,
            inodes,
            blob_bytes,
            reserve: ReserveUse::None,
            payer: (inodes == 0).then_some(client),
        }
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            bytes: with(self.bytes, other.bytes),
            inodes: with(self.inodes, other.inodes),
            blob_bytes: with(self.blob_bytes, other.blob_bytes),
            ..self
        }
    }
}

/// Running totals of the claims.
#[derive(Default)]
struct Ledger {
    granted: Need,
    /// Submitted or abandoned.
    released: Need,
    /// Released before a flush, and so visible in the file system.
    settled: Need,
    ration: Ration,
}

/// The use of the reserve since the last requested pack, or since the disk became full.
#[derive(Default)]
struct Ration {
    /// The free space after that pack.
    free_bytes: Option<u64>,
    taken_bytes: BTreeMap<ClientId, u64>,
}

impl Ration {
    /// Checks that a commit of `payer` fits. It is a part of `open_bytes`, which all open claims need.
    fn check(
        &self,
        writer: &dyn Writer,
        payer: ClientId,
        open_bytes: u64,
    ) -> Result<(), ReplicationError> {
        let taken = self.taken_bytes.get(&payer).copied().unwrap_or(0);
        let reserve = ReserveUse::HalfOf(self.free_bytes.unwrap_or(u64::MAX));
        let mut reserved = writer.reserve(open_bytes + taken, reserve);
        // The error says how much this connection must leave.
        if let Err(ReplicationError::DiskFull { needed_bytes, .. }) = &mut reserved {
            *needed_bytes += taken;
        }
        reserved
    }
}

/// Space that is promised to a command. Drop it once the command is submitted.
pub(crate) struct Claim(Arc<Mutex<Ledger>>, Need);

impl Claim {
    /// Charges a submitted commit to its connection, if it uses the ration. A vote alone stores nothing.
    pub(crate) fn charge(self) {
        if let Some(payer) = self.1.payer {
            *self.0.lock().ration.taken_bytes.entry(payer).or_default() += self.1.bytes;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut ledger = self.0.lock();
        ledger.released = ledger.released.combine(self.1, u64::saturating_add);
    }
}

/// The claims of one term.
pub(crate) struct Space {
    state_dir: PathBuf,
    external_blobs: Option<PathBuf>,
    /// Whether external blobs are copied within the state's file system.
    copies_on_volume: bool,
    ledger: Arc<Mutex<Ledger>>,
}

impl Space {
    pub(crate) fn new(state_dir: &Path, blob_dir: &Path) -> Self {
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        let is_external = !blob_dir.starts_with(state_dir);
        Self {
            state_dir: state_dir.to_owned(),
            external_blobs: is_external.then(|| blob_dir.to_owned()),
            copies_on_volume: is_external && device(state_dir) == device(blob_dir),
            ledger: Arc::default(),
        }
    }

    /// Releases half of the remaining reserve, and lets every connection use it again.
    pub(crate) fn renew_ration(&self) {
        let space = disk_space(&self.state_dir);
        self.ledger.lock().ration = Ration {
            free_bytes: space.ok().map(|space| space.free_bytes),
            ..Ration::default()
        };
    }

    /// Forgets a connection that has closed.
    pub(crate) fn forget(&self, client: ClientId) {
        self.ledger.lock().ration.taken_bytes.remove(&client);
    }

    /// Claims `need`. A full queue delays the caller rather than failing it.
    pub(crate) async fn claim(&self, writer: &dyn Writer, need: Need) -> Result<Claim, Failure> {
        let mut flushed = false;
        loop {
            match self.try_claim(writer, need, flushed) {
                Ok(Some(claim)) => return Ok(claim),
                Err(refusal) if flushed => {
                    if matches!(refusal, Failure::Raise(_)) {
                        Limit::Space.record(None);
                    }
                    return Err(refusal);
                }
                // Applied commands count twice until they are settled.
                Ok(None) | Err(_) => {}
            }
            let released = self.ledger.lock().released;
            writer.flush().await?;
            let mut ledger = self.ledger.lock();
            ledger.settled = ledger.settled.combine(released, u64::max);
            flushed = true;
        }
    }

    /// `None` if the log's queue is full. The ration is used only once the log was `flushed`, because the
    /// disk may merely seem full before.
    fn try_claim(
        &self,
        writer: &dyn Writer,
        mut need: Need,
        flushed: bool,
    ) -> Result<Option<Claim>, Failure> {
        let mut ledger = self.ledger.lock();
        let granted = ledger.granted.combine(need, u64::saturating_add);
        let open = granted.combine(ledger.settled, u64::saturating_sub);
        // Other transactions go on, because deleting content is how inodes are freed.
        if need.inodes > 0 {
            self.check_blobs(open)?;
        }
        let copies = if self.copies_on_volume {
            open.blob_bytes
        } else {
            0
        };
        let open_bytes = open.bytes + open.inodes * BLOCK_BYTES + copies;
        let mut reserved = writer.reserve(open_bytes, need.reserve);
        match (&reserved, need.payer) {
            (Ok(()), Some(_)) => {
                ledger.ration = Ration::default();
                need.payer = None;
            }
            (Err(ReplicationError::DiskFull { .. }), Some(payer)) if flushed => {
                reserved = ledger.ration.check(writer, payer, open_bytes);
            }
            _ => {}
        }
        match reserved {
            Ok(()) => ledger.granted = granted,
            Err(ReplicationError::Overloaded) => return Ok(None),
            Err(error @ ReplicationError::DiskFull { .. }) => {
                if let Ok(space) = disk_space(&self.state_dir)
                    && space.inodes.are_exhausted()
                {
                    check_inodes(space.inodes, open.inodes, "the volume")?;
                }
                let remedy = "enlarge the volume, or pack, delete content and pack again";
                let kept = self.state_dir.parent().and_then(Volume::describe_kept);
                let kept = kept.map_or(String::new(), |kept| format!("; {kept}"));
                return Err(transaction_error(format!("{error}; {remedy}{kept}")).into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Some(Claim(Arc::clone(&self.ledger), need)))
    }

    fn check_blobs(&self, open: Need) -> Result<(), Exception> {
        let volume = disk_space(&self.state_dir).map_err(unusable(&self.state_dir))?;
        check_inodes(volume.inodes, open.inodes, "the volume")?;
        let Some(directory) = &self.external_blobs else {
            return Ok(());
        };
        let writable = rustix::fs::access(directory, rustix::fs::Access::WRITE_OK);
        writable
            .map_err(io::Error::from)
            .map_err(unusable(directory))?;
        let space = disk_space(directory).map_err(unusable(directory))?;
        let needed = open.blob_bytes + open.inodes * BLOCK_BYTES + BLOB_DIR_RESERVE_BYTES;
        if space.free_bytes < needed {
            return Err(transaction_error(format!(
                "the disk of --zeo-blob-dir is {DISK_TOO_FULL}: {} bytes are free, and {needed} are needed",
                space.free_bytes
            )));
        }
        check_inodes(space.inodes, open.inodes, "the disk of --zeo-blob-dir")
    }
}

fn check_inodes(inodes: Inodes, needed: u64, place: &str) -> Result<(), Exception> {
    let free = inodes.free;
    let reserve = inodes.reserve();
    if inodes.has(needed + reserve) {
        return Ok(());
    }
    Err(transaction_error(format!(
        "{place} is {OUT_OF_INODES}: {free} are free, up to {needed} are needed, and {reserve} are \
         kept in reserve; enlarge it, or delete blobs and pack"
    )))
}

fn unusable(path: &Path) -> impl Fn(io::Error) -> Exception {
    move |error| transaction_error(format!("cannot store blobs in {}: {error}", path.display()))
}
