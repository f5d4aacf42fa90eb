//! A hash of the current revision of every object. Older revisions are left out, because nodes
//! differ in how many of them they hold.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use crate::error::Result;
use crate::index::RevisionScan;
use crate::reader::Reader;
use crate::store::Store;

pub(crate) fn digest(store: &Arc<Store>) -> Result<u64> {
    // From here on, the engine has all revisions and garbage marks.
    store.checkpoint()?;
    let reader = Reader::new(Arc::clone(store));
    let shared = &store.shared;
    let summary = shared.view.read().summary;
    let is_compacting = reader.info().compacting;
    let mut hash = DefaultHasher::new();
    (summary.last.0, summary.next_oid.0, summary.pack.tid.0).hash(&mut hash);
    let mut scan = RevisionScan::all();
    let mut revisions = Vec::new();
    while !scan.is_done() {
        revisions.extend(scan.next_batch(&shared.index)?);
        revisions.retain(|(_, revision)| revision.tid <= summary.last);
        // The last object may have newer revisions in the next batch.
        let unfinished = revisions.pop_if(|_| !scan.is_done());
        for object in revisions.chunk_by(|left, right| left.0 == right.0) {
            let (oid, revision) = object[object.len() - 1];
            if revision.deleted
                || unfinished.is_some_and(|(next, _)| next == oid)
                || shared.index.is_garbage(oid, revision.tid, summary.pack)?
            {
                continue;
            }
            // A compaction removes an object's revisions before its marks, so it is looked up again.
            let record = if is_compacting {
                reader.record(oid, revision.tid)?
            } else {
                reader.read(oid, revision)?
            };
            if let Some(record) = record {
                let blob = record.blob.map(|blob| (blob.size, blob.checksum));
                (oid.0, record.tid.0, record.data, blob).hash(&mut hash);
            }
        }
        revisions = Vec::from_iter(unfinished);
    }
    Ok(hash.finish())
}
