//! Turns a watch of the source into whole, consecutive revisions.

use std::collections::VecDeque;

use futures::FutureExt as _;
use prost::Message as _;
use standby_archive::{Error, Result};
use standby_control::mirror::{SOURCE_COMPACTED, SOURCE_UNSUPPORTED};
use standby_etcd::pb::etcdserverpb::WatchResponse;
use standby_etcd::pb::mirrorpb::Revision;
use tonic::{Status, Streaming};

use crate::connection::{is_oversized, status_error};
use crate::limits::{BATCH_BYTES, BATCH_REVISIONS, REVISION_BYTES_MAX};
use crate::source::Source;

/// The revisions that the cluster lacks. It holds at most a batch and a response.
pub(crate) struct Revisions {
    source: Source,
    responses: Option<Streaming<WatchResponse>>,
    /// Set only after an oversized response, because etcd needs quadratic time to fragment one.
    wants_fragments: bool,
    /// Each with its size.
    whole: VecDeque<(Revision, usize)>,
    /// The next revision, which fragments may have begun.
    next: (Revision, usize),
}

pub(crate) fn compacted(revision: i64) -> Error {
    let message = format!(
        "the source has compacted revision {revision} before it was copied; make the source keep \
         more history, and copy it again"
    );
    Error::new(SOURCE_COMPACTED, message)
}

fn empty(revision: i64) -> (Revision, usize) {
    let changes = Vec::new();
    (Revision { revision, changes }, 0)
}

impl Revisions {
    pub fn new(source: Source) -> Self {
        Self {
            source,
            responses: None,
            wants_fragments: false,
            whole: VecDeque::new(),
            next: empty(0),
        }
    }

    /// Waits for the revisions after `applied`. They are returned again until they are applied.
    /// Cancel safe.
    pub async fn after(&mut self, applied: i64) -> Result<Vec<Revision>> {
        self.whole.retain(|it| it.0.revision > applied);
        if self.whole.front().unwrap_or(&self.next).0.revision != applied + 1 {
            self.whole.clear();
            self.restart(applied + 1);
        }
        while self.whole.is_empty() {
            self.receive().await?;
        }
        while self.batch().count() == self.whole.len()
            && let Some(received) = self.receive().now_or_never()
        {
            received?;
        }
        Ok(self.batch().cloned().collect())
    }

    fn batch(&self) -> impl Iterator<Item = &Revision> {
        let revisions = self.whole.iter().take(BATCH_REVISIONS);
        revisions.scan(0, |total, (revision, bytes)| {
            *total += bytes;
            (*total == *bytes || *total <= BATCH_BYTES).then_some(revision)
        })
    }

    fn restart(&mut self, revision: i64) {
        (self.responses, self.next) = (None, empty(revision));
    }

    async fn receive(&mut self) -> Result<()> {
        let revision = self.next.0.revision;
        let Some(responses) = &mut self.responses else {
            self.responses = Some(self.source.watch(revision, self.wants_fragments).await?);
            return Ok(());
        };
        let status = match responses.message().await {
            Ok(Some(response)) if response.compact_revision > 0 => return Err(compacted(revision)),
            Ok(Some(response)) if response.canceled => Status::cancelled(response.cancel_reason),
            Ok(Some(response)) => return self.add(response),
            Ok(None) => Status::cancelled("it has closed the stream"),
            Err(status) if is_oversized(&status) && !self.wants_fragments => {
                self.wants_fragments = true;
                self.restart(revision);
                return Ok(());
            }
            Err(status) => status,
        };
        Err(status_error("watch the source", &status))
    }

    fn add(&mut self, response: WatchResponse) -> Result<()> {
        let is_last = !response.fragment && !response.events.is_empty();
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            if kv.mod_revision != self.next.0.revision && !self.next.0.changes.is_empty() {
                self.complete();
            }
            let (next, bytes) = &mut self.next;
            // Older versions silently drop the deletions of the compacted revision.
            if kv.mod_revision != next.revision {
                return Err(compacted(next.revision));
            }
            *bytes += 1 + prost::length_delimiter_len(kv.encoded_len()) + kv.encoded_len();
            if *bytes > REVISION_BYTES_MAX {
                let message = format!(
                    "the changes of revision {} exceed the {REVISION_BYTES_MAX} bytes of a log \
                     entry; copy the source again",
                    next.revision
                );
                return Err(Error::new(SOURCE_UNSUPPORTED, message));
            }
            next.changes.push(kv);
        }
        if is_last {
            self.complete();
        }
        Ok(())
    }

    fn complete(&mut self) {
        let next = empty(self.next.0.revision + 1);
        self.whole
            .push_back(std::mem::replace(&mut self.next, next));
    }
}
