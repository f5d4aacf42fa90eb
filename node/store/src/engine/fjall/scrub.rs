//! Verifies the SST files against the whole-file checksums in fjall's manifest.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use fjall::AbstractTree;
use xxhash_rust::xxh3::Xxh3Default;

use super::store::{Keyspaces, Store};
use crate::scrub::{Scan, ScrubReader, Scrubbable, check_file, damage};

/// The SST files of one database.
pub(in crate::engine) struct TableFiles {
    pub store: Arc<Store>,
}

/// Describes a file without pinning it, so that a compaction can free its space.
struct TableFile {
    path: PathBuf,
    bytes: u64,
    checksum: u128,
}

impl TableFiles {
    /// The current files by their scrub keys. Each keyspace numbers its own files, so the main
    /// keyspace gets the even keys and the hot one the odd keys.
    fn list(&self) -> BTreeMap<u64, TableFile> {
        let Keyspaces { main, hot, .. } = &self.store.keyspaces;
        let mut files = BTreeMap::new();
        for (keyspace, parity) in [(main, 0), (hot, 1)] {
            for table in keyspace.tree.current_version().iter_tables() {
                let file = TableFile {
                    path: table.path.to_path_buf(),
                    bytes: table.metadata.file_size,
                    checksum: table.checksum().into_u128(),
                };
                files.insert(table.id() * 2 + parity, file);
            }
        }
        files
    }
}

fn verify(file: &mut ScrubReader<'_>, checksum: u128) -> io::Result<()> {
    let mut hash = Xxh3Default::new();
    file.stream(file.size(), |piece| hash.update(piece))?;
    if hash.digest128() != checksum {
        return Err(damage("the table has a wrong checksum"));
    }
    Ok(())
}

impl Scrubbable for TableFiles {
    fn bytes(&self) -> u64 {
        self.list().values().map(|table| table.bytes).sum()
    }

    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()> {
        for (key, table) in self.list().range(keys) {
            // This database has been replaced. Its space is freed only once the caller drops `self`.
            if self.store.is_removed() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            scan.reached(*key);
            // A compaction verifies the blocks of a file that it replaces.
            let is_live = || Ok(self.list().contains_key(key));
            let path = || table.path.clone();
            check_file(
                scan,
                *key,
                path,
                |file| verify(file, table.checksum),
                is_live,
            )?;
        }
        Ok(())
    }
}
