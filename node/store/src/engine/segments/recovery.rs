//! Opens a database's segments as its last checkpoint lists them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};

use super::Segments;
use super::append::Appender;
use super::file::{self, DIRECTORY, Directory, SegmentFile, read_error, write_error};
use super::format::{self, Footer, HEADER_BYTES, LIST_END, LIST_KEY, Listed};
use super::index::Index;
use super::key::Key;
use super::list::{List, Segment};
use super::read::{Window, footer_block};
use super::retired::RetiredFiles;
use super::shared::Shared;
use super::state::{State, Stored};
use crate::disk::create_directory;
use crate::engine::error::{EngineError, corruption, io_error};
use crate::engine::fjall::Store;
use crate::engine::interface::Batch;
use crate::engine::options::{FjallOptions, open_files_max};

impl Segments {
    /// Durably gives a new database, whose `store` is empty, the layout of segments.
    pub fn create(database: &Path, store: &Store) -> Result<(), EngineError> {
        create_directory(&database.join(DIRECTORY)).map_err(io_error)?;
        let mut batch = Batch::default();
        batch.put(LIST_KEY, format::list_header(0));
        store.write(&batch).and_then(|()| store.persist())
    }

    /// Returns `None` if `store` has its records in tables. Changes nothing if it finds damage.
    pub fn open(
        database: &Path,
        store: &Arc<Store>,
        options: &FjallOptions,
    ) -> Result<Option<Self>, EngineError> {
        let path = database.join(DIRECTORY);
        let Some(listed) = read_list(store, &path)? else {
            return Ok(None);
        };
        let hot_keys_from = options.hot_keys_from;
        let hot_keys_from = hot_keys_from.expect("a database of segments has hot keys");
        let found = file::ids_in(&path).map_err(|error| read_error(&path, &error))?;
        let next_id = found
            .iter()
            .chain(listed.keys())
            .max()
            .map_or(0, |highest| highest + 1);
        let dir = Directory::new(path, next_id, open_files_max());
        let mut segments = Vec::new();
        let mut appender = None;
        for (id, listed) in &listed {
            let file = dir.file(*id);
            let index = if let Some(footer) = listed.footer {
                match index_in_footer(&file, footer, listed) {
                    Some(index) => index,
                    None => scan(&file, listed, |_, _| {})?,
                }
            } else {
                let opened = file.open_for_writing(false);
                opened.map_err(|error| read_error(&file.path, &error))?;
                let appender = appender.insert(Appender::of(Arc::clone(&file), options.summarize));
                scan(&file, listed, |key, value| appender.skip(key, value))?
            };
            let segment = Segment::new(file, index, listed.footer, listed.dead.clone());
            if segment.listed() != *listed {
                let path = segment.file.path.display();
                return Err(corruption(format!(
                    "{path} has other records than are listed"
                )));
            }
            segments.push(Arc::new(segment));
        }

        let unlisted = found.into_iter().filter(|id| !listed.contains_key(id));
        let list = List::new(segments);
        let shared = Shared {
            leftovers: Mutex::new(Some(unlisted.collect())),
            collecting: Mutex::default(),
            retired: RetiredFiles::default(),
            appender: Mutex::new(appender),
            stored: Mutex::new(Stored::of(&list)),
            durable: Mutex::default(),
            state: RwLock::new(State {
                list: Arc::new(list),
                ..State::default()
            }),
            failure: OnceLock::new(),
            is_stopped: false.into(),
            thread: OnceLock::new(),
            hot_keys_from,
            options: options.clone(),
            dir,
            store: Arc::clone(store),
        };
        if !options.keeps_leftovers {
            shared.discard_leftovers()?;
        }
        Self::start(shared).map(Some)
    }
}

impl Shared {
    /// Discards what was written after the checkpoint from which the segments were opened.
    pub fn discard_leftovers(&self) -> Result<(), EngineError> {
        let mut leftovers = self.leftovers.lock();
        let Some(unlisted) = &*leftovers else {
            return Ok(());
        };
        if let Some(appender) = &*self.appender.lock() {
            let file = appender.file();
            let truncated = file
                .handle()
                .and_then(|handle| handle.set_len(appender.bytes()));
            truncated.map_err(|error| write_error(&file.path, &error))?;
        }
        for id in unlisted {
            self.dir.file(*id).remove();
        }
        *leftovers = None;
        Ok(())
    }
}

/// Returns `None` if the index is damaged.
fn index_in_footer(file: &Arc<SegmentFile>, footer: Footer, listed: &Listed) -> Option<Index> {
    let block = footer.blocks(listed.records_bytes).next()?;
    Index::decode(&footer_block(file, block)?)
}

/// Reads the list of the segments in `dir`. Returns `None` if the database has its records in tables.
fn read_list(store: &Store, dir: &Path) -> Result<Option<BTreeMap<u64, Listed>>, EngineError> {
    let damaged = || corruption(format!("the list of {} is incomplete", dir.display()));
    let Some(header) = store.get(LIST_KEY)? else {
        // If segments exist, their list is lost. Opening the database as tables would hide all records.
        return if dir.exists() {
            Err(damaged())
        } else {
            Ok(None)
        };
    };
    format::check_version(&header).map_err(io_error)?;
    let mut listed = BTreeMap::new();
    for pair in store.range((Bound::Excluded(LIST_KEY), Bound::Excluded(LIST_END))) {
        let (key, value) = pair?;
        listed.extend(Listed::decode(&key, &value));
    }
    if header != format::list_header(listed.len()) {
        return Err(damaged());
    }
    Ok(Some(listed))
}

/// Builds a segment's index from its records, and passes each to `visit`.
fn scan(
    file: &Arc<SegmentFile>,
    listed: &Listed,
    mut visit: impl FnMut(Key, &[u8]),
) -> Result<Index, EngineError> {
    let mut index = Index::default();
    let mut window = Window::default();
    while index.bytes() < listed.records_bytes {
        let offset = index.bytes();
        let damaged = || file.damaged(offset);
        let header = format::header(window.at(file, offset, HEADER_BYTES)?);
        let (_, value_bytes) = header.ok_or_else(damaged)?;
        let size = HEADER_BYTES + value_bytes as usize;
        // The size is not verified yet, so it must be bounded before a buffer gets that large.
        if offset + size as u64 > listed.records_bytes {
            return Err(damaged());
        }
        let record = format::record((file.id, offset), window.at(file, offset, size)?);
        let (key, value) = record.ok_or_else(damaged)?;
        if offset > 0 && key <= index.last() {
            return Err(damaged());
        }
        index.push(key, value.len());
        visit(key, value);
    }
    Ok(index)
}
