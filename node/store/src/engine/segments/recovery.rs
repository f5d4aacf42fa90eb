//! Opens a database's segments as its last checkpoint lists them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::append::Appender;
use super::checkpoint::Checkpoints;
use super::file::{self, DIRECTORY, Damaged, Directory, SegmentFile, read_error, write_error};
use super::format::{self, HEADER_BYTES, LIST_END, LIST_KEY, Listed};
use super::index::{Index, Key};
use super::list::{List, Segment};
use super::read::{Window, footer_block};
use super::{Segments, Shared, State};
use crate::disk::create_directory;
use crate::engine::fjall::{Store, io_error, open_files_max};
use crate::engine::{Batch, EngineError, FjallOptions};

impl Segments {
    /// Durably makes the empty `store` in `database` one of segments.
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
            .map_or(0, |it| it + 1);
        let dir = Directory::new(path, next_id, open_files_max());
        let mut segments = Vec::new();
        let mut appender = None;
        for (id, listed) in &listed {
            let file = dir.file(*id);
            let index = if let Some(footer) = listed.footer {
                let block = footer.blocks(listed.records_bytes).next();
                let index = block.and_then(|it| Index::decode(&footer_block(&file, it)?));
                index.map_or_else(|| scan(&file, listed, |_, _| {}), Ok)?
            } else {
                let opened = file.open_for_writing(false);
                opened.map_err(|error| read_error(&file.path, &error))?;
                let appender = appender.insert(Appender::of(Arc::clone(&file), options.summarize));
                scan(&file, listed, |key, value| appender.skip(key, value))?
            };
            let segment = Segment::new(file, index, listed.footer, listed.dead.clone());
            if segment.listed() != *listed {
                let path = segment.file.path.display();
                return Err(Damaged(format!("{path} has other records than are listed")).into());
            }
            segments.push(Arc::new(segment));
        }

        if let Some(appender) = &appender {
            let file = appender.file();
            let truncated = file.handle().and_then(|it| it.set_len(appender.bytes()));
            truncated.map_err(|error| write_error(&file.path, &error))?;
        }
        for id in found.into_iter().filter(|id| !listed.contains_key(id)) {
            dir.file(id).remove();
        }
        let list = List::new(segments);
        let shared = Shared {
            collections: super::Collections::default(),
            appender: Mutex::new(appender),
            checkpoints: Checkpoints::after(&list),
            state: RwLock::new(State::of(list)),
            failure: std::sync::OnceLock::new(),
            is_stopped: false.into(),
            thread: std::sync::OnceLock::new(),
            hot_keys_from,
            options: options.clone(),
            dir,
            store: Arc::clone(store),
        };
        Self::start(shared).map(Some)
    }
}

impl State {
    fn of(list: List) -> Self {
        Self {
            list: Arc::new(list),
            changes: BTreeMap::new(),
            taken: Arc::default(),
            changes_bytes: 0,
            appended_bytes: 0,
        }
    }
}

fn read_list(store: &Store, dir: &Path) -> Result<Option<BTreeMap<u64, Listed>>, EngineError> {
    let damaged = || Damaged(format!("the list of {} is incomplete", dir.display())).into();
    let Some(header) = store.get(LIST_KEY)? else {
        // Opening this as tables would find no record.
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
        let header = format::header(window.at(file, offset, HEADER_BYTES)?);
        let bytes = header.map(|(_, value_bytes)| HEADER_BYTES + value_bytes as usize);
        // A damaged size must not become that of a buffer.
        let bytes = bytes.filter(|it| offset + *it as u64 <= listed.records_bytes);
        let bytes = window.at(file, offset, bytes.ok_or_else(|| file.damaged(offset))?)?;
        let record = format::record((file.id, offset), bytes);
        let record = record.filter(|(key, _)| offset == 0 || *key > index.last());
        let (key, value) = record.ok_or_else(|| file.damaged(offset))?;
        index.push(key, value.len());
        visit(key, value);
    }
    Ok(index)
}
