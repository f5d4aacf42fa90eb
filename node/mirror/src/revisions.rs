//! Turns a watch of the source into whole, consecutive revisions.

use std::collections::VecDeque;

use futures::FutureExt as _;
use prost::Message as _;
use standby_archive::{Error, Result};
use standby_control::mirror::{SOURCE_COMPACTED, SOURCE_UNSUPPORTED};
use standby_etcd::pb::etcdserverpb::WatchResponse;
use standby_etcd::pb::mirrorpb::Revision;
use standby_etcd::pb::mvccpb::KeyValue;
use tonic::{Status, Streaming};

use crate::connection::{is_oversized, status_error};
use crate::limits::{BATCH_BYTES, BATCH_REVISIONS, LARGE_BACKLOG_REVISIONS, REVISION_BYTES_MAX};
use crate::source::{COPY_AGAIN, Source};

/// Reads the revisions that the cluster lacks from the source. At most one batch and one response
/// are in memory.
pub(crate) struct Revisions {
    source: Source,
    responses: Option<Streaming<WatchResponse>>,
    /// Set only after an oversized response, because etcd needs quadratic time to fragment one.
    wants_fragments: bool,
    assembler: Assembler,
}

/// Groups events by revision. A response ends with a whole revision, unless it is a fragment.
#[derive(Default)]
struct Assembler {
    whole: VecDeque<Measured>,
    /// The next revision, which fragments may have begun.
    next: Measured,
}

/// A revision, and the encoded size of its changes.
#[derive(Default)]
struct Measured {
    revision: i64,
    changes: Vec<KeyValue>,
    bytes: usize,
}

pub(crate) fn compacted(revision: i64) -> Error {
    let message = format!(
        "the source has compacted revision {revision} before it was copied; make the source keep \
         more history. Then {COPY_AGAIN}"
    );
    Error::new(SOURCE_COMPACTED, message)
}

/// A warning if the source is far ahead. For every 1,000 revisions that etcd sends, it decodes the
/// whole backlog and blocks its writes.
pub(crate) fn backlog_warning(revisions: i64) -> Option<String> {
    (revisions >= LARGE_BACKLOG_REVISIONS).then(|| {
        format!(
            "the source is {revisions} revisions ahead; it holds them all in memory while it sends \
             them, and its writes slow down"
        )
    })
}

impl Revisions {
    pub fn new(source: Source) -> Self {
        Self {
            source,
            responses: None,
            wants_fragments: false,
            assembler: Assembler::default(),
        }
    }

    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Waits for the revisions after `applied`. They are returned again until they are applied.
    /// Cancel safe.
    pub async fn after(&mut self, applied: i64) -> Result<Vec<Revision>> {
        if !self.assembler.continue_after(applied) {
            self.responses = None;
        }
        while self.assembler.whole.is_empty() {
            self.receive().await?;
        }
        // Add the responses that have already arrived, until the batch is full.
        while self.assembler.batch().count() == self.assembler.whole.len()
            && let Some(received) = self.receive().now_or_never()
        {
            received?;
        }
        let revisions = self.assembler.batch().map(|measured| Revision {
            revision: measured.revision,
            changes: measured.changes.clone(),
        });
        Ok(revisions.collect())
    }

    async fn receive(&mut self) -> Result<()> {
        let revision = self.assembler.next.revision;
        let Some(responses) = &mut self.responses else {
            self.responses = Some(self.source.watch(revision, self.wants_fragments).await?);
            return Ok(());
        };
        let status = match responses.message().await {
            Ok(Some(response)) if response.compact_revision > 0 => return Err(compacted(revision)),
            Ok(Some(response)) if response.canceled => Status::cancelled(response.cancel_reason),
            Ok(Some(response)) => return self.assembler.add(response),
            Ok(None) => Status::cancelled("it has closed the stream"),
            Err(status) if is_oversized(&status) && !self.wants_fragments => {
                self.wants_fragments = true;
                self.responses = None;
                self.assembler.begin(revision);
                return Ok(());
            }
            Err(status) => status,
        };
        Err(status_error("watch the source", &status))
    }
}

impl Assembler {
    /// Drops the revisions up to `applied`. Returns false if the watch must start again after it.
    fn continue_after(&mut self, applied: i64) -> bool {
        self.whole.retain(|measured| measured.revision > applied);
        let continues = self.whole.front().unwrap_or(&self.next).revision == applied + 1;
        if !continues {
            self.whole.clear();
            self.begin(applied + 1);
        }
        continues
    }

    /// Starts to assemble `revision`, and returns the revision that was being assembled.
    fn begin(&mut self, revision: i64) -> Measured {
        let next = Measured {
            revision,
            ..Measured::default()
        };
        std::mem::replace(&mut self.next, next)
    }

    /// The leading whole revisions that fit in one batch. The first is included whatever its size.
    fn batch(&self) -> impl Iterator<Item = &Measured> {
        let revisions = self.whole.iter().take(BATCH_REVISIONS);
        revisions.scan(0, |total, revision| {
            let is_first = *total == 0;
            *total += revision.bytes;
            (is_first || *total <= BATCH_BYTES).then_some(revision)
        })
    }

    fn add(&mut self, response: WatchResponse) -> Result<()> {
        let is_last = !response.fragment && !response.events.is_empty();
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            if kv.mod_revision != self.next.revision && !self.next.changes.is_empty() {
                self.complete();
            }
            let next = &mut self.next;
            // Older versions silently drop the deletions of the compacted revision.
            if kv.mod_revision != next.revision {
                return Err(compacted(next.revision));
            }
            // In a log entry, each change has a tag of one byte and a length.
            next.bytes += 1 + prost::length_delimiter_len(kv.encoded_len()) + kv.encoded_len();
            if next.bytes > REVISION_BYTES_MAX {
                let message = format!(
                    "the changes of revision {} exceed the {REVISION_BYTES_MAX} bytes of a log \
                     entry; {COPY_AGAIN}",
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
        let whole = self.begin(self.next.revision + 1);
        self.whole.push_back(whole);
    }
}

#[cfg(test)]
mod tests;
