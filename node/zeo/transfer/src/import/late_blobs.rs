//! Adds blobs that have arrived after their import.
//!
//! A committed revision never changes, so each blob becomes a new revision of its object, with the
//! same record. That also invalidates what clients have cached. An object that was changed or removed
//! since the import is left alone, and so are old revisions.
//!
//! The new revision's description names the imported one. So a later run can tell it from an
//! application's change, even after a pack, and complete a blob whose file was still being copied.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use standby_core::texts::zeo::CONFLICT_ERROR;
use standby_zeo_protocol::{Oid, Tid, Value};

use super::source::{Blob, Source};
use crate::client::{Revision, Store, parse};
use crate::error::AtPath as _;
use crate::history::transaction_after;
use crate::remote::{BlobState, Remote};
use crate::summary::Findings;
use crate::{Client, ClientError, Summary, TransferError, blobs};

/// How the description of an added revision begins. In 0.7.0, nothing follows.
const DESCRIPTION: &str = "Add a blob that the import lacked";

/// The blobs that a run could not add.
#[derive(Default)]
struct PassedOver {
    superseded: Findings,
    shorter: Findings,
    missing: Findings,
}

impl PassedOver {
    fn warnings(&self) -> impl Iterator<Item = String> {
        let superseded =
            "blob files that were passed over, because their revisions are not current";
        let warnings = [
            self.superseded.summary(superseded),
            self.shorter
                .summary("blobs that stay, because their files are less complete"),
            self.missing.summary("blobs that still have no file"),
        ];
        warnings.into_iter().flatten()
    }
}

pub(super) async fn add(
    source: &mut Source,
    client: &mut Client,
    remote: &Remote,
) -> Result<Summary, TransferError> {
    // A commit of its own would keep the import from continuing.
    if remote.importing {
        return Err(TransferError::BlobsBeforeEnd);
    }
    let mut summary = Summary::default();
    let mut passed_over = PassedOver::default();
    let mut shares_revisions = false;
    let (newest, last) = newest_revisions(source)?;
    let found = transaction_after(client, last.previous()).await?;
    let has_last = found.is_some_and(|found| found.tid == last);
    source.restart()?;
    while let Some(transaction) = source.next_transaction()? {
        let tid = transaction.tid;
        while let Some(record) = source.next_record()? {
            let (path, size) = match source.blob(&record)? {
                Blob::None => continue,
                Blob::File(path, size) => (path, Some(size)),
                Blob::Missing(path) => (path, None),
            };
            let name = path.display().to_string();
            // Another database's file may have the same object IDs.
            let is_newest = has_last && newest.get(&record.oid) == Some(&tid);
            let Some(current) = unchanged_since(client, record.oid, tid, is_newest).await? else {
                if let Some(size) = size
                    && remote.blobs(client, vec![(record.oid, tid)], false).await?
                        != [BlobState::Present(size)]
                {
                    passed_over.superseded.add(name);
                }
                continue;
            };
            shares_revisions = true;
            let revision = (record.oid, current.start);
            let (state, checksum) = inspect(client, remote, revision).await?;
            match (state, size) {
                (BlobState::Present(_) | BlobState::Removed, None) => {}
                (_, None) => passed_over.missing.add(name),
                (BlobState::Removed, _) => passed_over.superseded.add(name),
                (BlobState::Present(stored), Some(size)) if stored > size => {
                    passed_over.shorter.add(name);
                }
                (BlobState::Present(stored), Some(size))
                    if stored == size && checksum == Some(blobs::checksum(&path).at(&path)?) => {}
                (BlobState::Present(_), _) if has_gaps(client, remote, revision, &path).await? => {
                    passed_over.shorter.add(name);
                }
                (_, Some(size)) => {
                    let store = (record.oid, current.start, &current.data[..]);
                    if commit(client, store, tid, &path).await? {
                        summary.transactions += 1;
                        summary.add_record(&record);
                        summary.add_blob(size);
                    } else {
                        passed_over.superseded.add(name);
                    }
                }
            }
        }
    }
    // Nothing has been written in this case. Either sign suffices, because a pack can remove the last
    // transaction, and the site can replace all its blobs.
    if !shares_revisions && !has_last {
        return Err(TransferError::OtherDatabase(last));
    }
    summary.last = client.last_transaction().await?;
    summary.warnings.extend(passed_over.warnings());
    Ok(summary)
}

/// The last transaction in the file of each object with a blob, and the last one of all.
fn newest_revisions(source: &mut Source) -> Result<(HashMap<Oid, Tid>, Tid), TransferError> {
    let mut newest = HashMap::new();
    let mut last = Tid::ZERO;
    source.restart()?;
    while let Some(transaction) = source.next_transaction()? {
        last = transaction.tid;
        while let Some(record) = source.next_record()? {
            if !matches!(source.blob(&record)?, Blob::None) {
                newest.insert(record.oid, transaction.tid);
            }
        }
    }
    Ok((newest, last))
}

/// Counts the bytes that are not zero.
struct FilledBytes(usize);

impl Write for FilledBytes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.iter().filter(|byte| **byte != 0).count();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether the file has less content than the stored blob. Some copiers begin with a file of zeros in
/// its full size.
async fn has_gaps(
    client: &mut Client,
    remote: &Remote,
    revision: (Oid, Tid),
    path: &Path,
) -> Result<bool, TransferError> {
    let mut stored = FilledBytes(0);
    let state = remote.download(client, revision, &mut stored).await?;
    let mut copied = FilledBytes(0);
    io::copy(&mut File::open(path).at(path)?, &mut copied).at(path)?;
    Ok(matches!(state, BlobState::Present(_)) && copied.0 < stored.0)
}

fn description(imported: Tid) -> String {
    format!("{DESCRIPTION} in transaction {imported}")
}

/// The object's current revision, if that is the `imported` one or an earlier run's addition to it.
async fn unchanged_since(
    client: &mut Client,
    oid: Oid,
    imported: Tid,
    is_newest_in_file: bool,
) -> Result<Option<Revision>, ClientError> {
    let current = match client.load(oid).await? {
        Some(current) if current.start > imported => current,
        other => return Ok(other.filter(|current| current.start == imported)),
    };
    let history = parse(&client.call("history", (oid, 2_u32)).await?, |entries| {
        let fields = |entry: &Value| {
            let text = entry.get("description")?.as_bytes()?;
            Some((entry.get("tid")?.as_tid()?, text.clone()))
        };
        entries
            .as_slice()?
            .iter()
            .map(fields)
            .collect::<Option<Vec<_>>>()
    })?;
    // If the object has changed since the load, a commit on `current` is a conflict.
    let is_addition = match &history[..] {
        [(_, text), (previous, _)] if *text == DESCRIPTION => *previous == imported,
        // A pack has removed the imported revision.
        [(_, text)] if *text == DESCRIPTION => is_newest_in_file,
        [(_, text), ..] => *text == description(imported),
        [] => false,
    };
    Ok(is_addition.then_some(current))
}

async fn inspect(
    client: &mut Client,
    remote: &Remote,
    revision: (Oid, Tid),
) -> Result<(BlobState, Option<u32>), ClientError> {
    let found = remote.blobs_with_checksums(client, vec![revision], false);
    Ok(found.await?.pop().expect("one state for each revision"))
}

/// Returns `false` if an application has changed the object meanwhile.
async fn commit(
    client: &mut Client,
    store: Store<'_>,
    imported: Tid,
    path: &Path,
) -> Result<bool, TransferError> {
    let content = File::open(path).at(path)?;
    let id = client.begin_with(&description(imported));
    match client.store_blob(id, store, content).await {
        Err(ClientError::Blob(cause)) => return Err(cause).at(path),
        stored => stored?,
    };
    match client.vote(id).await {
        Err(ClientError::Conflict(_)) => return Ok(false),
        Err(error) if error.is(CONFLICT_ERROR) => return Ok(false),
        voted => voted?,
    }
    client.finish(id).await?;
    Ok(true)
}
