//! Finds damaged stage files, and writes them again from the log.

use std::collections::BTreeMap;
use std::io;

use standby_core::{Entry, EntryKind, Index, Position};
use standby_zeo_protocol::Tid;

use super::ReadLog;
use crate::command::{Command, StageId};
use crate::error::{Result, StoreError};
use crate::files::{FileName, FileSystem};
use crate::frame::BlobInfo;
use crate::limits::IO_BYTES;
use crate::meta::{Meta, Stage};

#[derive(Default)]
pub(super) struct Stages {
    /// The damaged stages that the log has, with the entries of their pieces.
    logged: BTreeMap<StageId, (Stage, Vec<Index>)>,
    /// The entry before the first commit that needs any other damaged stage, and that commit.
    pub blocked: Option<(Index, Tid)>,
}

fn command(entry: Entry) -> Option<Command> {
    (entry.kind == EntryKind::Data).then(|| Command::decode(entry.payload).ok())?
}

fn is_intact(files: &dyn FileSystem, stage: Stage) -> Result<bool> {
    let read = || -> io::Result<BlobInfo> {
        let file = files.open(FileName::Stage(stage.file))?;
        let mut found = BlobInfo::default();
        let mut buffer = vec![0; IO_BYTES];
        while found.size < stage.contents.size {
            let left = usize::try_from(stage.contents.size - found.size).unwrap_or(usize::MAX);
            let piece = &mut buffer[..left.min(IO_BYTES)];
            file.read_at(piece, found.size)?;
            found.extend(piece);
        }
        Ok(found)
    };
    match read().map_err(StoreError::from) {
        Err(error) if error.is_unreadable() => Ok(false),
        found => Ok(found? == stage.contents),
    }
}

impl Stages {
    pub fn examine(
        files: &dyn FileSystem,
        meta: &Meta,
        base: Position,
        log: ReadLog<'_>,
    ) -> Result<Self> {
        let mut damaged = BTreeMap::new();
        for (id, stage) in &meta.stages {
            if !is_intact(files, *stage)? {
                damaged.insert(*id, (*stage, BlobInfo::default(), Vec::new()));
            }
        }
        let mut stages = Self::default();
        if damaged.is_empty() {
            return Ok(stages);
        }
        log(base, &mut |entry| {
            let index = entry.position.index;
            match command(entry).filter(|_| index <= meta.applied.index) {
                Some(Command::Piece { stage, bytes }) => {
                    if let Some((_, found, pieces)) = damaged.get_mut(&stage) {
                        found.extend(&bytes);
                        pieces.push(index);
                    }
                }
                // An earlier term may have used the same IDs.
                Some(Command::BeginTerm) => {
                    for (_, found, pieces) in damaged.values_mut() {
                        (*found, *pieces) = Default::default();
                    }
                }
                _ => {}
            }
        })?;
        let logged = damaged.extract_if(.., |_, (stage, found, _)| stage.contents == *found);
        stages.logged = (logged.map(|(id, (stage, _, pieces))| (id, (stage, pieces)))).collect();
        log(meta.applied, &mut |entry| {
            let before = Index(entry.position.index.0 - 1);
            match command(entry) {
                Some(Command::BeginTerm) => damaged.clear(),
                Some(Command::Commit(it))
                    if it.stage.is_some_and(|id| damaged.contains_key(&id)) =>
                {
                    stages.blocked.get_or_insert((before, it.tid));
                }
                _ => {}
            }
        })?;
        Ok(stages)
    }

    /// Whether there is nothing to do. A stage that no commit needs is dropped by the next term.
    pub fn are_intact(&self) -> bool {
        self.logged.is_empty() && self.blocked.is_none()
    }

    /// Writes in place, because a blob may be a link to the file.
    pub fn refill(
        &self,
        files: &dyn FileSystem,
        base: Position,
        log: ReadLog<'_>,
    ) -> Result<usize> {
        for (stage, pieces) in self.logged.values() {
            let name = FileName::Stage(stage.file);
            let file = match files.open(name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => files.create(name)?,
                opened => opened?,
            };
            let mut offset = 0;
            let mut written = Ok(());
            log(base, &mut |entry| {
                if written.is_ok()
                    && pieces.binary_search(&entry.position.index).is_ok()
                    && let Some(Command::Piece { bytes, .. }) = command(entry)
                {
                    written = file.write_at(&bytes, offset);
                    offset += bytes.len() as u64;
                }
            })?;
            written?;
            files.sync(&[name])?;
            if !is_intact(files, *stage)? {
                return Err(StoreError::damaged(
                    "a rewritten stage file is still damaged",
                ));
            }
        }
        Ok(self.logged.len())
    }
}
