//! A hash of the current revision of every object. Older revisions are left out, because nodes
//! differ in how many of them they hold.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use standby_zeo_protocol::Oid;

use crate::error::Result;
use crate::reader::Reader;
use crate::store::Store;

pub(crate) fn digest(store: &Arc<Store>) -> Result<u64> {
    // From here on, the engine has all garbage marks.
    store.checkpoint()?;
    let reader = Reader::new(Arc::clone(store));
    let summary = store.shared.view.read().summary;
    let mut hash = DefaultHasher::new();
    (summary.last.0, summary.next_oid.0, summary.pack.tid.0).hash(&mut hash);
    let mut from = Some(Oid::ROOT);
    while let Some(start) = from
        && let Some((oid, revision)) = reader.next_object(start, summary.last)?
    {
        from = oid.0.checked_add(1).map(Oid);
        // A compaction removes an object's revisions before its marks, so the marks are read first.
        if revision.deleted
            || store
                .shared
                .index
                .is_garbage(oid, revision.tid, summary.pack)?
        {
            continue;
        }
        if let Some(record) = reader.record(oid, revision.tid)? {
            let blob = record.blob.map(|blob| (blob.size, blob.checksum));
            (oid.0, record.tid.0, record.data, blob).hash(&mut hash);
        }
    }
    Ok(hash.finish())
}
