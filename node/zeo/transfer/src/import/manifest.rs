//! What the target of an import must hold, and the comparison with it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use roaring::RoaringTreemap;
use standby_zeo_protocol::datafs::Record;
use standby_zeo_protocol::{Oid, Tid};

use crate::limits::CHECK_REQUESTS;
use crate::progress::Progress;
use crate::remote::{BlobState, Remote};
use crate::summary::Findings;
use crate::walk::{Found, Link, Walk};
use crate::{Client, TransferError};

/// The part of the file that has been read.
#[derive(Default)]
pub(super) struct Manifest {
    hasher: RandomState,
    /// A hash of the tid and the data of each current revision that is not compared yet.
    current: HashMap<Oid, u64>,
    /// The blobs that are not compared yet, with their sizes and checksums.
    blobs: Vec<((Oid, Tid), u64, u32)>,
    /// The walk of the earlier comparisons.
    walk: Option<Walk>,
    /// Garbage of the file that a pack has removed from the target.
    collected: RoaringTreemap,
    dangling: Findings,
}

impl Manifest {
    pub fn add_record(&mut self, record: &Record, tid: Tid) {
        match &record.data {
            Some(data) => self
                .current
                .insert(record.oid, self.hasher.hash_one((tid, data))),
            None => self.current.remove(&record.oid),
        };
    }

    pub fn add_blob(&mut self, oid: Oid, tid: Tid, size: u64, checksum: u32) {
        self.blobs.push(((oid, tid), size, checksum));
    }

    /// Finds which of the blobs added since the last call the target lacks or has with other
    /// contents, although it has their revisions.
    pub async fn compare_blobs(
        &mut self,
        client: &mut Client,
        remote: &Remote,
    ) -> Result<Findings, TransferError> {
        let mut lacking = Findings::default();
        for batch in std::mem::take(&mut self.blobs).chunks(CHECK_REQUESTS) {
            let revisions = batch.iter().map(|(revision, ..)| *revision).collect();
            let states = remote
                .blobs_with_checksums(client, revisions, false)
                .await?;
            for (&((oid, tid), size, checksum), found) in batch.iter().zip(states) {
                let source_has = match found {
                    (BlobState::Removed, _) => continue,
                    (BlobState::Present(same), theirs) if same == size => {
                        if theirs == Some(checksum) {
                            continue;
                        }
                        "other contents".to_owned()
                    }
                    _ => format!("{size} bytes"),
                };
                let target = found.0.describe(oid, tid);
                lacking.add(format!("{target}, but its source has {source_has}"));
            }
        }
        Ok(lacking)
    }

    /// A warning about references that dangle in both the file and the target.
    pub fn warning(&self) -> Option<String> {
        self.dangling
            .summary("objects that the file lacks, which make a pack fail")
    }

    /// Compares the target's state at `last` with the file's. A further call covers only the changes.
    pub async fn compare(
        &mut self,
        client: &mut Client,
        last: Tid,
        quiet: bool,
    ) -> Result<(), TransferError> {
        let remote = Remote::describe(client).await?;
        let may_be_packed = remote.packed != Some(Tid::ZERO);
        let mut progress = Progress::start("comparing", remote.size, quiet);
        let mut differences = self.compare_blobs(client, &remote).await?;
        if let Some(walk) = &mut self.walk {
            walk.advance(last, self.current.keys().copied());
        }
        let walk = self.walk.get_or_insert_with(|| Walk::new(last));
        let mut collected = RoaringTreemap::new();
        let mut bytes = 0;
        // The second round covers garbage, and objects behind records that hide their references.
        for reachable in [true, false] {
            if !reachable {
                self.current.keys().for_each(|oid| walk.add(*oid, None));
            }
            while !walk.is_done() {
                let visit = |link: Link, found| match (found, self.current.remove(&link.oid)) {
                    (Found::Record(revision, _), expected) => {
                        bytes += revision.data.len() as u64;
                        let hash = self.hasher.hash_one((revision.start, &revision.data));
                        // A pack of the source may have removed garbage that an earlier run sent.
                        if expected.map_or(reachable, |expected| expected != hash) {
                            differences.add(format!("{link} has another state"));
                        }
                    }
                    (Found::Damaged(cause), _) => {
                        differences.add(format!("{link} is unreadable: {cause}"));
                    }
                    (Found::Missing, None) if reachable && !self.collected.contains(link.oid.0) => {
                        self.dangling.add(format!("{link} is missing"));
                    }
                    (Found::Missing, expected)
                        if reachable || (expected.is_some() && !may_be_packed) =>
                    {
                        differences.add(format!("{link} is missing"));
                    }
                    (Found::Missing, Some(_)) => _ = collected.insert(link.oid.0),
                    (Found::Missing, None) => {}
                };
                walk.step(client, visit).await?;
                progress.set(bytes);
            }
        }
        // An undo may refer to them again.
        collected.iter().for_each(|oid| walk.forget(Oid(oid)));
        self.collected |= collected;
        // Iterating takes time by capacity.
        self.current.shrink_to_fit();
        let Some(found) = differences.summary("objects and blobs that differ") else {
            return Ok(());
        };
        let cause = match remote.packed {
            Some(Tid::ZERO) => "",
            Some(_) => "; the target was packed before the import's last run",
            None => "; the target may have been packed meanwhile",
        };
        Err(TransferError::Differs(found + cause))
    }
}
