//! Verifies the record files, and the blobs that they name. The key is the tid, which stays valid
//! when a pack moves records to another file.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use standby_store::scrub::{Scan, ScrubReader, Scrubbable, check_file, damage};
use standby_zeo_protocol::{Oid, Tid};

use super::Reader;
use crate::files::{Directory, FileName};
use crate::frame::{self, BlobInfo, FILE_HEADER};
use crate::view::RecordFile;

impl Reader {
    /// The index's tables, and then the records and blobs. The store must be in `directory`.
    pub fn files(&self, directory: Arc<Directory>) -> Vec<Box<dyn Scrubbable>> {
        let mut files = Vec::from_iter(self.shared().index.0.files());
        let reader = self.clone();
        files.push(Box::new(RecordFiles { reader, directory }));
        files
    }
}

struct RecordFiles {
    reader: Reader,
    directory: Arc<Directory>,
}

impl Scrubbable for RecordFiles {
    fn bytes(&self) -> u64 {
        let view = self.reader.shared().view.read();
        view.files().values().map(|file| file.info.len).sum()
    }

    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()> {
        if let Err(error) = self.reader.store.recheck_losses() {
            tracing::warn!(%error, "cannot check whether lost revisions were restored");
        }
        let mut tids = Tid(*keys.start())..=Tid(*keys.end()).min(self.reader.last_tid());
        while let Some((last, files)) = self.next_files(&tids) {
            let mut are_done = true;
            for (id, file) in files {
                are_done &= self.check_records(id, &file, &mut tids, scan)?;
            }
            // Otherwise a file was replaced, and its successor names the remaining blobs.
            if are_done {
                tids = last.next()..=*tids.end();
                scan.reached(last.next().0);
            }
        }
        Ok(())
    }
}

impl RecordFiles {
    /// The files in `tids` that end first, and that end. There are several during a rewrite.
    fn next_files(&self, tids: &RangeInclusive<Tid>) -> Option<(Tid, Vec<(u32, RecordFile)>)> {
        let view = self.reader.shared().view.read();
        let files = view.files().iter().filter(|(_, file)| {
            file.info.first.max(*tids.start()) <= file.info.last.min(*tids.end())
        });
        let last = files.clone().map(|(_, file)| file.info.last).min()?;
        let files = files.filter(|(_, file)| file.info.last == last);
        Some((last, files.map(|(id, file)| (*id, file.clone())).collect()))
    }

    /// Verifies a file and its blobs in `tids`, whose start advances. See [`check_file`].
    fn check_records(
        &self,
        id: u32,
        file: &RecordFile,
        tids: &mut RangeInclusive<Tid>,
        scan: &mut dyn Scan,
    ) -> io::Result<bool> {
        let verify = |input: &mut ScrubReader<'_>| {
            let mut header = Vec::new();
            let mut tid = Tid::ZERO;
            input.fill(&mut header, FILE_HEADER.len())?;
            if header != FILE_HEADER {
                return Err(damage("the file has a wrong header"));
            }
            while input.offset() < file.info.len {
                let blob = frame::verify_next(input, file.info.len, &mut tid)?;
                if let Some((oid, info)) = blob.filter(|_| tids.contains(&tid)) {
                    *tids = tid..=*tids.end();
                    input.scan().reached(tid.0);
                    self.check_blob(oid, tid, info, input.scan())?;
                }
            }
            Ok(())
        };
        let path = || self.directory.locate(FileName::Records(id));
        // A truncation holds this lock until it has replaced the handle.
        let is_live = || {
            let _checkpoints = self.reader.store.checkpoints.lock();
            // This closure is called only after the file has failed its check.
            self.reader.shared().damage.files.lock().insert(id);
            let current = self.reader.shared().file(id);
            Ok(current.is_some_and(|current| Arc::ptr_eq(&current.handle, &file.handle)))
        };
        check_file(scan, file.info.first.0, path, verify, is_live)
    }

    fn check_blob(
        &self,
        oid: Oid,
        tid: Tid,
        expected: BlobInfo,
        scan: &mut dyn Scan,
    ) -> io::Result<bool> {
        let verify = |input: &mut ScrubReader<'_>| {
            input.scan().discovered(expected.size);
            let mut found = BlobInfo::default();
            input.stream(expected.size, |piece| found.extend(piece))?;
            if found != expected {
                return Err(damage("the blob has a wrong checksum"));
            }
            Ok(())
        };
        let path = || self.directory.locate(FileName::Blob(oid, tid));
        let is_live = || match self.reader.keeps(oid, tid) {
            // The node is damaged either way.
            Err(error) if error.is_corruption() => Ok(true),
            kept => kept.map_err(io::Error::other),
        };
        check_file(scan, tid.0, path, verify, is_live)
    }
}
