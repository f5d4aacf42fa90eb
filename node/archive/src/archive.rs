//! Reads and writes the objects of one cluster's archive. Nothing relies on conditional requests,
//! which some stores ignore.

mod audit;
mod listing;
mod neighbors;
mod removal;
mod restores;
mod runs;
mod survey;
mod tail;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use standby_control::archive::{ARCHIVE_CONFLICT, ARCHIVE_DAMAGED};
use standby_core::Epoch;

pub use self::audit::Audit;
pub use self::listing::{clusters, has_archive};
pub use self::neighbors::Neighbors;
pub use self::restores::find_source;
pub use self::survey::Surveyor;
pub use self::tail::Tail;
use crate::batch::Cursor;
use crate::catalog::{Base, Catalog};
use crate::error::{Error, Result};
use crate::format::names::{self, BaseId, LogId, TipId};
use crate::format::record::{self, Cluster, Link, Marker, Tip};
use crate::format::{object, payload};
use crate::limits::{OBJECT_MAX_BYTES, RECORD_MAX_BYTES, SMALL_REQUESTS_IN_FLIGHT_MAX};
use crate::retention::Step;
use crate::seam::Log;
use crate::stamp::{Stamp, Trail};
use crate::store::Store;

/// One cluster's directory in a store. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    store: Store,
    cluster_id: String,
    requires_encryption: bool,
}

/// An object that is ready to be uploaded.
#[derive(Clone, Debug)]
pub struct Sealed {
    name: String,
    bytes: Bytes,
}

/// Runs compression, encryption and hashing off the runtime's threads.
async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(work).await;
    match done.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

impl Archive {
    /// The archive of `cluster_id`, which need not exist yet.
    pub fn new(store: Store, cluster_id: &str) -> Self {
        let cluster_id = cluster_id.to_owned();
        Self {
            store,
            cluster_id,
            requires_encryption: false,
        }
    }

    /// Refuses to read unencrypted data from now on, which anybody with access can have written.
    pub fn require_encryption(&mut self) {
        self.requires_encryption = true;
    }

    /// Whether new objects are encrypted.
    pub fn has_keys(&self) -> bool {
        self.store.keys().current().is_some()
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The ID of the cluster.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The archive `id` at the same URL.
    fn sibling(&self, id: &str) -> Self {
        Self {
            cluster_id: id.to_owned(),
            ..self.clone()
        }
    }

    fn name(&self, history: Epoch, rest: &str) -> String {
        format!("{}/{}/{rest}", self.cluster_id, names::history(history))
    }

    fn log_name(&self, history: Epoch, id: LogId) -> String {
        self.name(history, &format!("{}/{id}", names::LOGS))
    }

    fn base_name(&self, history: Epoch, id: BaseId) -> String {
        self.name(history, &format!("{}/{id}", names::BASES))
    }

    fn base_record(&self, history: Epoch, id: BaseId, extension: &str) -> String {
        format!("{}.{extension}", self.base_name(history, id))
    }

    fn part_name(&self, base: &Base, part: u32) -> String {
        format!(
            "{}/{}",
            self.base_name(base.history, base.id),
            names::part(part)
        )
    }

    fn tip_name(&self, history: Epoch, id: TipId) -> String {
        match id.sequence {
            0 => self.name(history, names::TIP),
            _ => self.name(history, &format!("{}/{id}", names::TIPS)),
        }
    }

    /// Writes an object. A bucket that forbids overwriting refuses the retry of a request whose
    /// response was lost, so a stored object with the same content counts as success.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let Err(error) = self.store.put(name, bytes.clone()).await else {
            return Ok(());
        };
        let Ok(Some(stored)) = self.store.get(name, bytes.len()).await else {
            return Err(error);
        };
        let name = name.to_owned();
        let store = self.store.clone();
        let is_same = compute(move || {
            // Another archiver encrypts the same entries with another salt.
            let open = |bytes| object::open(&name, bytes, store.keys());
            stored == bytes
                || object::key_id(&stored) == object::key_id(&bytes)
                    && open(stored).is_ok_and(|payload| Ok(payload) == open(bytes))
        });
        is_same.await.then_some(()).ok_or(error)
    }

    async fn put_record(&self, name: &str, value: &(impl Serialize + Sync)) -> Result<()> {
        self.put(name, record::encode(name, value)).await
    }

    async fn get_record<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let bytes = self.store.get(name, RECORD_MAX_BYTES).await?;
        bytes.map(|bytes| record::decode(name, &bytes)).transpose()
    }

    fn cluster_name(&self) -> String {
        format!("{}/{}", self.cluster_id, names::CLUSTER)
    }

    /// The record that describes the archive; `None` if there is no archive.
    pub async fn cluster(&self) -> Result<Option<Cluster>> {
        self.get_record(&self.cluster_name()).await
    }

    /// Creates the archive or writes its damaged record again, or checks that it is of the same interface.
    pub async fn create(&self, cluster: &Cluster) -> Result<()> {
        match self.cluster().await {
            Ok(Some(existing)) => self.check_interface(&existing, &cluster.interface),
            Ok(None) => self.put_cluster(cluster).await,
            Err(error) if error.reason != ARCHIVE_DAMAGED => Err(error),
            Err(_) => {
                self.overwrite_record(cluster).await;
                Ok(())
            }
        }
    }

    /// Writes the archive's record again, with what `amend` changes. It would otherwise be the only
    /// object that outlives the retention, and that a bucket's rule for old objects moves or deletes.
    pub async fn renew(&self, amend: impl FnOnce(Cluster) -> Cluster) {
        if let Ok(Some(existing)) = self.cluster().await {
            self.overwrite_record(&amend(existing)).await;
        }
    }

    /// Replaces the archive's record.
    pub async fn put_cluster(&self, cluster: &Cluster) -> Result<()> {
        self.put_record(&self.cluster_name(), cluster).await
    }

    /// A bucket may forbid this, and backups and restores work without a readable record.
    async fn overwrite_record(&self, cluster: &Cluster) {
        if let Err(error) = self.put_cluster(cluster).await {
            tracing::debug!(%error, "the archive's record stays as it is");
        }
    }

    /// Fails unless the archive that `cluster` describes holds data of `interface`.
    pub fn check_interface(&self, cluster: &Cluster, interface: &str) -> Result<()> {
        if cluster.interface == interface {
            return Ok(());
        }
        let message = format!(
            "the archive of the cluster {} holds {} data, but the interface is {interface}",
            self.cluster_id, cluster.interface
        );
        Err(Error::new(ARCHIVE_CONFLICT, message))
    }

    async fn seal(
        &self,
        name: String,
        level: u32,
        payload: Vec<u8>,
        trailer: Vec<u8>,
    ) -> Result<Sealed> {
        let store = self.store.clone();
        compute(move || {
            let bytes = object::seal_with_trailer(&name, level, &payload, &trailer, store.keys())?;
            Ok(Sealed { name, bytes })
        })
        .await
    }

    /// Encodes a log object, whose entries may use format `level`.
    pub async fn seal_log(
        &self,
        history: Epoch,
        id: LogId,
        level: u32,
        payload: Vec<u8>,
        link: Option<&Link>,
    ) -> Result<Sealed> {
        let trailer = link.map_or_default(Link::encode);
        self.seal(self.log_name(history, id), level, payload, trailer)
            .await
    }

    /// Encodes a part of a base backup.
    pub async fn seal_part(
        &self,
        base: &Base,
        part: u32,
        level: u32,
        payload: Vec<u8>,
    ) -> Result<Sealed> {
        self.seal(self.part_name(base, part), level, payload, Vec::new())
            .await
    }

    /// Uploads an object, and returns its size.
    pub async fn upload(&self, sealed: &Sealed) -> Result<u64> {
        let put = self.put(&sealed.name, sealed.bytes.clone()).await;
        put.map(|()| sealed.bytes.len() as u64)
    }

    /// Completes a base backup whose parts are uploaded.
    pub async fn complete(&self, base: &Base) -> Result<()> {
        let name = self.base_record(base.history, base.id, names::MANIFEST);
        self.put_record(&name, &base.manifest).await
    }

    /// Adds a tip to a history.
    pub async fn put_tip(&self, history: Epoch, id: TipId) -> Result<()> {
        let TipId { index, unix_ms, .. } = id;
        self.put_record(&self.tip_name(history, id), &Tip { index, unix_ms })
            .await
    }

    /// Records that a base backup was restored (B6).
    pub async fn mark_verified(&self, base: &Base, message: String) -> Result<()> {
        let name = self.base_record(base.history, base.id, names::VERIFIED);
        match self.put_record(&name, &Marker { message }).await {
            // The bucket may forbid overwriting.
            Err(error) if base.verified_ms.is_some() => {
                tracing::warn!(%error, "the base backup keeps the time of its earlier verification");
                Ok(())
            }
            result => result,
        }
    }

    async fn fetch(&self, name: &str) -> Result<Bytes> {
        let bytes = self.store.get(name, OBJECT_MAX_BYTES).await?;
        bytes.ok_or_else(|| Error::missing(name))
    }

    async fn read<T: Send + 'static>(
        &self,
        name: String,
        decode: impl FnOnce(&str, Bytes, &[u8]) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let bytes = self.fetch(&name).await?;
        let archive = self.clone();
        compute(move || {
            let is_plain = object::key_id(&bytes).is_none();
            let (payload, trailer) = object::open_with_trailer(&name, bytes, archive.store.keys())?;
            if is_plain && archive.requires_encryption {
                return Err(Error::unencrypted(&name));
            }
            decode(&name, payload, &trailer)
        })
        .await
    }

    /// The stamp of the archived log that ends at `end`, if the objects of `trail` show it.
    pub async fn stamp(&self, end: Cursor, trail: Trail) -> Result<Option<Stamp>> {
        for id in trail.logs {
            let log = match self.read_log(end.history, id).await {
                Err(error) if error.is_unreadable() => return Ok(None),
                log => log?,
            };
            if let Some(stamp) = log.stamp_at(end.position).dated() {
                return Ok(Some(stamp));
            }
        }
        Ok(trail.base)
    }

    /// The time of the last write up to `end`, which is that of the last clock entry.
    pub async fn last_write_ms(&self, catalog: &Catalog, end: Cursor) -> Result<Option<u64>> {
        let stamp = self.stamp(end, catalog.trail(end, None)).await?;
        Ok(stamp.and_then(|stamp| stamp.unix_ms))
    }

    /// Reads the chunks in a part of a base backup.
    pub(crate) async fn read_part(&self, base: &Base, part: u32) -> Result<Vec<Bytes>> {
        let is_last = part + 1 == base.manifest.parts;
        let decode = move |name: &str, bytes, _: &[u8]| payload::decode_part(name, is_last, bytes);
        self.read(self.part_name(base, part), decode).await
    }

    /// Reads a log object.
    pub(crate) async fn read_log(&self, history: Epoch, id: LogId) -> Result<Log> {
        let decode = move |name: &str, bytes, trailer: &[u8]| {
            let (previous, entries) = payload::decode_log(name, id, bytes)?;
            Ok(Log {
                id,
                previous,
                entries,
                link: Link::decode(trailer),
            })
        };
        self.read(self.log_name(history, id), decode).await
    }

    /// Deletes a base backup. The manifest goes first and the marker that hides it last, so an
    /// interrupted deletion is continued.
    pub async fn delete_base(&self, history: Epoch, id: BaseId) -> Result<()> {
        let record = |extension| self.base_record(history, id, extension);
        self.store.delete(&record(names::MANIFEST)).await?;
        let dir = self.base_name(history, id);
        for part in self.store.list_dir(&dir).await?.objects {
            if names::parse_part(&part.name).is_some() {
                self.store.delete(&format!("{dir}/{}", part.name)).await?;
            }
        }
        self.delete_records(vec![record(names::VERIFIED), record(names::RETIRED)])
            .await;
        Ok(())
    }

    /// Deletes in order, up to the first failure. Markers and tips are younger than the retention,
    /// so a bucket's lock may still hold them. The next cleanup tries again.
    async fn delete_records(&self, names: Vec<String>) {
        for name in names {
            if let Err(error) = self.store.delete(&name).await {
                return tracing::debug!(%error, "a record stays for now");
            }
        }
    }

    /// Executes the steps of a cleanup.
    pub async fn clean(&self, steps: Vec<Step>) -> Result<()> {
        let tips = steps.iter().filter_map(|step| match *step {
            Step::DeleteTip(history, id) => Some(self.tip_name(history, id)),
            _ => None,
        });
        self.delete_records(tips.collect()).await;
        let steps = stream::iter(steps).map(|step| self.execute(step));
        steps
            .buffer_unordered(SMALL_REQUESTS_IN_FLIGHT_MAX)
            .try_collect()
            .await
    }

    async fn execute(&self, step: Step) -> Result<()> {
        match step {
            Step::Retire(history, id) => {
                tracing::info!(base = %id, "retiring a base backup");
                let message = "to be deleted".to_owned();
                let name = self.base_record(history, id, names::RETIRED);
                self.put_record(&name, &Marker { message }).await
            }
            Step::DeleteBase(history, id) => {
                tracing::info!(base = %id, "deleting a base backup");
                self.delete_base(history, id).await
            }
            Step::DeleteLog(history, id) => self.store.delete(&self.log_name(history, id)).await,
            Step::DeleteTip(..) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
