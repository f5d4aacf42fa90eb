//! Finds the objects that differ from the target, and stores their old revisions.

use std::collections::BTreeMap;
use std::io::{self, Seek as _, Write};

use aws_lc_rs::digest::{Context, SHA256};
use roaring::RoaringTreemap;
use standby_core::texts::zeo::POS_KEY_ERROR;
use standby_diagnosis::text::escape;
use standby_diagnosis::usage::UNKNOWN_CLASS;
use standby_zeo_protocol::{Oid, Tid, Value, datafs, record};
use standby_zeo_transfer::client::{Pending, Revision, TransactionId, parse};
use standby_zeo_transfer::history::{History, Item, transaction_after};
use standby_zeo_transfer::remote::{BlobState, Remote};
use standby_zeo_transfer::{Client, ClientError, Progress};

use super::session::{Session, Status};
use super::time::time_of;
use crate::limits::BATCH_OBJECTS;
use crate::report::{Action, Sizes, Transaction};
use crate::{Display, Error, Report, Result};

/// What is kept of an object's revision while it is compared.
#[derive(Clone, Copy)]
struct Summary {
    tid: Tid,
    size: u64,
    may_have_blob: bool,
}

/// An object's current revision in the cluster, and its revision at the target.
struct Pair {
    oid: Oid,
    class: Option<String>,
    current: Option<Summary>,
    wanted: Option<Summary>,
    is_equal: bool,
}

/// The objects that differ between the cluster and the target.
pub(super) struct Difference {
    pub target: Tid,
    /// The cluster's last transaction that has been compared.
    pub last: Tid,
    /// The objects to store, each with its current serial.
    serials: BTreeMap<Oid, Tid>,
    /// The objects that did not exist at the target.
    newer: RoaringTreemap,
    /// Whether any object has the same revision in the cluster and at the target.
    pub shares_revisions: bool,
    report: Report,
    display: Display,
}

impl Difference {
    pub async fn find(session: &mut Session, target: Tid, display: Display) -> Result<Self> {
        let root = request_revision(session.source(), Oid::ROOT, target);
        if revision(session.source(), root).await?.is_none() {
            return Err(Error::Refused("the target is an empty database".to_owned()));
        }
        let mut difference = Self {
            target,
            last: target,
            serials: BTreeMap::new(),
            newer: RoaringTreemap::new(),
            shares_revisions: false,
            report: Report::default(),
            display,
        };
        let mut candidates = RoaringTreemap::new();
        if let Some(copy) = &mut session.copy {
            // Every object of the copy is compared, because a pack may have removed any of them from
            // the cluster.
            let size = session.source_remote.size;
            candidates = difference.scan_copy(copy, size).await?;
            difference
                .report_omissions(&mut session.cluster, copy)
                .await?;
        }
        candidates |= difference.scan(session).await?;
        difference.compare(session, &candidates).await?;
        Ok(difference)
    }

    /// Returns all objects of the copy, and sets `last` to the copy's last transaction with a record.
    /// The empty transaction that ends a restore is not part of the history that both clusters share.
    async fn scan_copy(&mut self, copy: &mut Client, size: u64) -> Result<RoaringTreemap> {
        let mut progress = Progress::start("scanning the copy", size, self.display.quiet);
        let mut history = History::open(copy, Tid::ZERO, self.target).await?;
        let mut objects = RoaringTreemap::new();
        let mut tid = Tid::ZERO;
        let mut bytes = 0;
        while let Some(item) = history.next(copy).await? {
            match item {
                Item::Transaction(transaction) => tid = transaction.tid,
                Item::Record(record) => {
                    self.last = tid;
                    objects.insert(record.oid.0);
                    bytes += record.data.map_or(0, |data| data.len() as u64);
                }
            }
            progress.set(bytes);
        }
        Ok(objects)
    }

    /// Warns if the cluster no longer has every later transaction. The first one is the mistake that the
    /// user has named, so it is listed from the copy if that has it.
    async fn report_omissions(&mut self, cluster: &mut Client, copy: &mut Client) -> Result<()> {
        let Some(cause) = Status::of(cluster, self.last).await?.omission(self.last) else {
            return Ok(());
        };
        self.report.warnings.push(format!(
            "the list of later transactions is incomplete, because {cause}; their changes are \
             reverted too, and the list of objects includes them"
        ));
        if let Some(first) = transaction_after(copy, self.target).await? {
            let kept = transaction_after(cluster, self.target).await?;
            if kept.is_none_or(|kept| kept.tid != first.tid) {
                self.list(&first);
            }
        }
        Ok(())
    }

    /// Counts a transaction after the target, and lists it if the table has room.
    fn list(&mut self, transaction: &datafs::Transaction) {
        self.report.transaction_count += 1;
        if self.report.transactions.len() < self.display.rows {
            self.report.transactions.push(Transaction {
                tid: transaction.tid.to_string(),
                time: time_of(transaction.tid),
                user: escape(&transaction.user),
                description: escape(&transaction.description),
            });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.serials.is_empty()
    }

    pub fn objects(&self) -> Vec<Oid> {
        self.serials.keys().copied().collect()
    }

    pub fn report(&self) -> Report {
        let mut report = self.report.clone();
        report.target = Some(self.target.to_string());
        report.before = self.last.to_string();
        // If no older object differs, nothing refers to the newer ones, so they do not count.
        if !self.is_empty() {
            report.counts.delete = self.newer.len();
        }
        report
    }

    /// Compares the objects that other clients have written since the last comparison. Returns those
    /// that the open transaction must store, whether or not it has stored them before.
    pub async fn catch_up(&mut self, session: &mut Session) -> Result<Vec<Oid>> {
        let changed = self.scan(session).await?;
        self.compare(session, &changed).await?;
        let changed = changed.iter().map(Oid);
        Ok(changed
            .filter(|oid| self.serials.contains_key(oid))
            .collect())
    }

    /// Advances `last`, and returns the objects that were written meanwhile.
    async fn scan(&mut self, session: &mut Session) -> Result<RoaringTreemap> {
        let client = &mut session.cluster;
        let mut changed = RoaringTreemap::new();
        let last = client.last_transaction().await?;
        if last <= self.last {
            self.last = last;
            return Ok(changed);
        }
        let mut progress = Progress::start("scanning", 0, self.display.quiet);
        let mut bytes = 0;
        let mut history = History::open(client, self.last.next(), last).await?;
        while let Some(item) = history.next(client).await? {
            match item {
                Item::Transaction(transaction) => self.list(&transaction),
                Item::Record(record) => {
                    changed.insert(record.oid.0);
                    bytes += record.data.map_or(0, |data| data.len() as u64);
                    progress.set(bytes);
                }
            }
        }
        self.last = last;
        Ok(changed)
    }

    /// Adds those of `candidates` that differ from the target to the difference.
    async fn compare(&mut self, session: &mut Session, candidates: &RoaringTreemap) -> Result<()> {
        let mut progress = Progress::start("comparing", 0, self.display.quiet);
        let mut rest = candidates.iter().map(Oid);
        let mut done = 0;
        let mut bytes = 0;
        while done < candidates.len() {
            let oids: Vec<_> = rest.by_ref().take(BATCH_OBJECTS).collect();
            let mut deleted = Vec::new();
            for mut pair in self.load(session, &oids).await? {
                let oid = pair.oid;
                compare_blobs(session, &mut pair).await?;
                let Some(wanted) = pair.wanted else {
                    if pair.current.is_some() {
                        self.newer.insert(oid.0);
                    }
                    continue;
                };
                bytes += wanted.size;
                self.shares_revisions |= pair
                    .current
                    .is_some_and(|current| current.tid == wanted.tid);
                // An equal object is stored all the same if it is already part of the difference,
                // because the open transaction may have stored it with a serial that is now outdated.
                if pair.is_equal && !self.serials.contains_key(&oid) {
                    continue;
                }
                let serial = pair.current.map_or(Tid::ZERO, |current| current.tid);
                if self.serials.insert(oid, serial).is_none() {
                    let name = format!("{oid} {}", pair.class.as_deref().unwrap_or(UNKNOWN_CLASS));
                    let sizes = Sizes {
                        before: pair.current.map(|current| current.size),
                        after: Some(wanted.size),
                    };
                    self.report
                        .add(Action::of(sizes), name.as_bytes(), sizes, self.display.rows);
                }
                if pair.current.is_none() {
                    deleted.push(oid);
                }
            }
            self.find_deletions(&mut session.cluster, deleted).await?;
            done += oids.len() as u64;
            progress.set_of(bytes, (bytes / done).saturating_mul(candidates.len()));
        }
        Ok(())
    }

    /// Loads both revisions of each object in one round trip, holding two records at a time.
    async fn load(&self, session: &mut Session, oids: &[Oid]) -> Result<Vec<Pair>> {
        let mut requests = Vec::new();
        for &oid in oids {
            let current = request_revision(&mut session.cluster, oid, self.last);
            let wanted = request_revision(session.source(), oid, self.target);
            requests.push((oid, current, wanted));
        }
        let mut pairs = Vec::new();
        for (oid, current, wanted) in requests {
            let current = revision(&mut session.cluster, current).await?;
            let wanted = revision(session.source(), wanted).await?;
            let current_data = current.as_ref().map(|revision| &revision.data);
            let wanted_data = wanted.as_ref().map(|revision| &revision.data);
            let summary = |revision: &Revision| Summary {
                tid: revision.start,
                size: revision.data.len() as u64,
                may_have_blob: record::is_blob(&revision.data) || record::is_opaque(&revision.data),
            };
            pairs.push(Pair {
                oid,
                class: wanted_data.and_then(|data| record::class_name(data)),
                is_equal: current_data == wanted_data,
                current: current.as_ref().map(summary),
                wanted: wanted.as_ref().map(summary),
            });
        }
        Ok(pairs)
    }

    /// Looks up the serials of objects that the cluster cannot load. If an undo has deleted one, its
    /// serial is the ID of that undo. Otherwise it stays zero, as for a new object.
    async fn find_deletions(&mut self, client: &mut Client, oids: Vec<Oid>) -> Result<()> {
        let request = |oid| (oid, client.request("history", (oid, 1)));
        for (oid, request) in oids.into_iter().map(request).collect::<Vec<_>>() {
            let newest_tid = |reply: &Value| match reply.as_slice()? {
                [] => Some(Tid::ZERO),
                [newest, ..] => newest.get("tid")?.as_tid(),
            };
            match client.reply(request).await {
                Err(error) if error.is(POS_KEY_ERROR) => {}
                reply => {
                    self.serials.insert(oid, parse(&reply?, newest_tid)?);
                }
            }
        }
        Ok(())
    }

    /// Adds the old revisions of `oids` to the open transaction.
    pub async fn store(
        &self,
        session: &mut Session,
        id: TransactionId,
        oids: &[Oid],
    ) -> Result<()> {
        let mut progress = Progress::start("writing", self.report.bytes, self.display.quiet);
        let mut bytes = 0;
        for batch in oids.chunks(BATCH_OBJECTS) {
            let request = |&oid: &Oid| (oid, request_revision(session.source(), oid, self.target));
            for (oid, request) in batch.iter().map(request).collect::<Vec<_>>() {
                let lost = || Error::Damaged(format!("object {oid} of the target is lost"));
                let old = revision(session.source(), request)
                    .await?
                    .ok_or_else(lost)?;
                let store = (oid, self.serials[&oid], &old.data[..]);
                match download(session, oid, &old).await? {
                    Some(file) => bytes += session.cluster.store_blob(id, store, file).await?,
                    None => session.cluster.store(id, store),
                }
                session.cluster.flush_if_full().await?;
                bytes += old.data.len() as u64;
                progress.set(bytes);
            }
        }
        Ok(())
    }
}

/// Requests the revision that `oid` had just after the transaction `tid`.
fn request_revision(client: &mut Client, oid: Oid, tid: Tid) -> Pending {
    client.request("loadBefore", (oid, tid.next()))
}

/// Awaits the reply to [`request_revision`]. Returns `None` if the object did not exist.
async fn revision(client: &mut Client, request: Pending) -> Result<Option<Revision>> {
    match client.reply(request).await {
        Err(error) if error.is(POS_KEY_ERROR) => Ok(None),
        reply => Ok(Revision::from_reply(&reply?)?),
    }
}

/// The size of a blob, unless its revision has none.
fn blob_size(state: &BlobState, (oid, tid): (Oid, Tid)) -> Result<Option<u64>> {
    match state {
        BlobState::Present(size) => Ok(Some(*size)),
        BlobState::Absent | BlobState::Removed => Ok(None),
        BlobState::Damaged(_) => Err(Error::Damaged(state.describe(oid, tid))),
    }
}

/// Copies a revision's blob into a temporary file, if it has one. An encrypted record does not show
/// whether it has a blob, so the server is asked for each.
async fn download(
    session: &mut Session,
    oid: Oid,
    old: &Revision,
) -> Result<Option<std::fs::File>> {
    let is_blob = record::is_blob(&old.data);
    let remote = session.source_remote;
    if !is_blob && !record::is_opaque(&old.data) {
        return Ok(None);
    }
    let mut file = tempfile::tempfile().map_err(ClientError::Blob)?;
    let revision = (oid, old.start);
    let state = remote
        .download(session.source(), revision, &mut file)
        .await?;
    file.rewind().map_err(ClientError::Blob)?;
    match blob_size(&state, revision)? {
        None if is_blob => Err(Error::Damaged(state.describe(oid, old.start))),
        size => Ok(size.map(|_| file)),
    }
}

/// Adds an object's blobs to its sizes and to its comparison. The records alone show no difference,
/// because every blob has the same record.
async fn compare_blobs(session: &mut Session, pair: &mut Pair) -> Result<()> {
    let oid = pair.oid;
    let remote = session.remote;
    let source_remote = session.source_remote;
    let Some(wanted) = pair.wanted.as_mut().filter(|wanted| wanted.may_have_blob) else {
        return Ok(());
    };
    if pair.is_equal
        && pair
            .current
            .is_some_and(|current| current.tid == wanted.tid)
    {
        return Ok(());
    }
    let wanted_size = measure(session.source(), source_remote, (oid, wanted.tid)).await?;
    wanted.size += wanted_size.unwrap_or(0);
    let Some(current) = &mut pair.current else {
        return Ok(());
    };
    let current_size = measure(&mut session.cluster, remote, (oid, current.tid)).await?;
    current.size += current_size.unwrap_or(0);
    pair.is_equal &= wanted_size == current_size;
    if pair.is_equal && wanted_size.is_some() {
        let wanted_digest = digest(session.source(), source_remote, (oid, wanted.tid)).await?;
        let current_digest = digest(&mut session.cluster, remote, (oid, current.tid)).await?;
        pair.is_equal = wanted_digest == current_digest;
    }
    Ok(())
}

/// Asks the server for the size of a revision's blob.
async fn measure(client: &mut Client, remote: Remote, revision: (Oid, Tid)) -> Result<Option<u64>> {
    let states = remote.blobs(client, vec![revision], false).await?;
    blob_size(&states[0], revision)
}

/// Downloads a revision's blob, and returns its SHA-256.
async fn digest(client: &mut Client, remote: Remote, revision: (Oid, Tid)) -> Result<Vec<u8>> {
    struct Hasher(Context);
    impl Write for Hasher {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.update(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut hasher = Hasher(Context::new(&SHA256));
    let state = remote.download(client, revision, &mut hasher).await?;
    // This fails if the blob is damaged.
    blob_size(&state, revision)?;
    Ok(hasher.0.finish().as_ref().to_vec())
}
