//! The files of collected segments, which stay on disk for as long as a reader uses them.

use std::sync::{Arc, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::file::SegmentFile;
use super::list::Segment;
use crate::limits::{ENGINE_DELETE_PAUSE_FACTOR, ENGINE_DELETE_PAUSE_MAX_MS};

/// A file that no checkpoint lists any more.
struct Retired {
    file: Arc<SegmentFile>,
    bytes: u64,
}

impl Retired {
    /// Every reader owns a reference to the file, and no new reader can find it.
    fn has_readers(&self) -> bool {
        Arc::strong_count(&self.file) > 1
    }
}

/// Exists for as long as an image does.
pub(super) struct ImagePin {
    /// All of the image's segments have lower numbers.
    end_id: u64,
}

#[derive(Default)]
pub(super) struct RetiredFiles {
    files: Mutex<Vec<Retired>>,
    images: Mutex<Vec<Weak<ImagePin>>>,
}

impl RetiredFiles {
    /// Takes over the files of segments that a checkpoint has removed from the list.
    pub fn add(&self, segments: Vec<Arc<Segment>>) {
        let retired = segments.into_iter().map(|segment| Retired {
            file: Arc::clone(&segment.file),
            bytes: segment.file_bytes(),
        });
        self.files.lock().extend(retired);
    }

    /// Records that an image reads the segments below `end_id`, until the result is dropped.
    pub fn pin_below(&self, end_id: u64) -> Arc<ImagePin> {
        let pin = Arc::new(ImagePin { end_id });
        let mut images = self.images.lock();
        images.retain(|image| image.strong_count() > 0);
        images.push(Arc::downgrade(&pin));
        pin
    }

    /// The lowest number of a segment that may be collected.
    ///
    /// Collecting a segment that an image reads takes space for the copy and frees none. Those segments
    /// are therefore left alone once the retired files take `retired_bytes_max`.
    pub fn first_collectable_id(&self, retired_bytes_max: u64) -> u64 {
        let retired_bytes: u64 = self.files.lock().iter().map(|retired| retired.bytes).sum();
        if retired_bytes < retired_bytes_max {
            return 0;
        }
        let images = self.images.lock();
        let pins = images.iter().filter_map(Weak::upgrade);
        pins.map(|pin| pin.end_id).max().unwrap_or(0)
    }

    /// Removes one file that has no readers, and returns whether there was one.
    ///
    /// It then pauses to let the log's syncs through. On a file system that discards freed blocks at
    /// once, each removal occupies the disk.
    pub fn remove_one(&self) -> bool {
        let mut files = self.files.lock();
        let Some(at) = files.iter().position(|retired| !retired.has_readers()) else {
            return false;
        };
        let Retired { file, .. } = files.swap_remove(at);
        drop(files);
        let start = Instant::now();
        file.remove();
        drop(file);
        let pause = start.elapsed() * ENGINE_DELETE_PAUSE_FACTOR;
        sleep(pause.min(Duration::from_millis(ENGINE_DELETE_PAUSE_MAX_MS)));
        true
    }
}
