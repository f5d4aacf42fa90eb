//! Sums up the stored versions by prefix, in short steps over one image. The index has no sizes, so
//! every record is read.

use standby_diagnosis::Grouping;
use standby_diagnosis::endpoint::Progress;
use standby_diagnosis::usage::{Size, Tally, Usage};

use super::ReadView;
use super::image::{Image, Record};
use super::index::Rev;
use crate::error::EtcdError;

/// A scan in progress.
pub(crate) struct UsageScan {
    image: Image,
    grouping: Grouping,
    tally: Tally,
    next: Rev,
    /// The number of keys when the scan started.
    keys: u64,
    /// The number of keys whose live version it has read.
    keys_read: u64,
    bytes_read: u64,
}

impl UsageScan {
    pub(crate) fn start(
        view: &ReadView,
        grouping: Grouping,
        rows: usize,
    ) -> Result<Self, EtcdError> {
        Ok(Self {
            image: Image::open(view.applied_state()?)?,
            grouping,
            tally: Tally::new(rows),
            next: Rev { main: 0, sub: 0 },
            keys: view.key_count(),
            keys_read: 0,
            bytes_read: 0,
        })
    }

    /// Reads at least one record, and more while `goes_on`. Returns whether all are read.
    pub(crate) fn step(&mut self, mut goes_on: impl FnMut() -> bool) -> Result<bool, EtcdError> {
        let image = &self.image;
        let mut is_done = true;
        for record in image.stored_from(self.next, image.head.revision) {
            let Record { rev, kv, .. } = record?;
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            let is_live = image.version_at(&kv.key, image.head.revision) == Some(rev);
            self.keys_read += u64::from(is_live);
            self.bytes_read += bytes;
            if let Some(group) = self.grouping.group(&kv.key) {
                let mut size = Size::default();
                if is_live {
                    size.keys = 1;
                    size.live_bytes = bytes;
                    self.tally.add(group, &kv.key, size);
                } else if image.survives_compaction(rev, &kv) {
                    size.history_versions = 1;
                    size.history_bytes = bytes;
                    self.tally.add(group, &kv.key, size);
                }
            }
            self.next = Rev {
                main: rev.main,
                sub: rev.sub + 1,
            };
            if !goes_on() {
                is_done = false;
                break;
            }
        }
        // After a resync, the index describes another state.
        if !image.index_covers(i64::MAX) {
            return Err(EtcdError::NotApplied);
        }
        Ok(is_done)
    }

    /// Whether the scan has classified every version correctly so far. After a compaction beyond
    /// the image's revision, keys that have changed since then look like history.
    pub(crate) fn is_exact(&self) -> bool {
        self.image.index_covers(self.image.head.revision)
    }

    /// The bytes read so far, and an estimate of the total from the keys and the uncompacted
    /// revisions that are left.
    pub(crate) fn progress(&self) -> Progress {
        let head = self.image.head;
        let revisions = |to: i64| u64::try_from(to - head.compacted.max(0)).unwrap_or(0);
        let passed = self.keys_read + revisions(self.next.main);
        let all = self.keys + revisions(head.revision);
        let total = u128::from(self.bytes_read) * u128::from(all) / u128::from(passed.max(1));
        Progress {
            done: self.bytes_read,
            total: u64::try_from(total).unwrap_or(u64::MAX),
        }
    }

    pub(crate) fn finish(self) -> Usage {
        let is_exact = self.is_exact();
        let mut usage = self.tally.finish();
        usage.revision = Some(self.image.head.revision);
        if !is_exact {
            let warning = "compactions overtook the scan, so keys that changed meanwhile may be \
                           missing or count as history";
            usage.warnings.push(warning.to_owned());
        }
        usage
    }
}
