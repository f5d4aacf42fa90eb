//! Compares the record files and stages with what the last checkpoint lists.
//!
//! Whatever it does not list is a *leftover*. After a crash, the log has all of that. But if the index
//! is older than the files, as in a copy of a running node, the leftovers may be the only copy of the
//! data. So nothing is changed before everything has been compared.
//!
//! The only copy starts despite a short or missing record file, unless another one is unlisted,
//! because a pack may have moved the records there.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::error::{Result, StoreError};
use crate::files::{File, FileName, FileSystem, ignore_missing};
use crate::frame::{BlobInfo, FILE_HEADER};
use crate::index::FileInfo;
use crate::limits::IO_BYTES;
use crate::meta::{Meta, Stage};

/// A file that the checkpoint lists.
pub(crate) struct Listed {
    pub name: FileName,
    len: u64,
    /// The actual size, or `None` if the file is missing.
    size: Option<u64>,
    has_wrong_header: bool,
}

impl Listed {
    fn read(files: &dyn FileSystem, name: FileName, len: u64) -> Result<Self> {
        let file = ignore_missing(files.open(name))?;
        let size = file.as_ref().map(|file| file.size()).transpose()?;
        let is_records = matches!(name, FileName::Records(_));
        let mut header = [0; FILE_HEADER.len()];
        if let Some(file) = file.filter(|_| is_records && size >= Some(header.len() as u64)) {
            file.read_at(&mut header, 0)?;
        }
        Ok(Self {
            name,
            len,
            size,
            // A newer file format comes with a newer metadata version, which was checked first.
            has_wrong_header: is_records && header != *FILE_HEADER,
        })
    }

    pub fn damage(&self) -> Option<StoreError> {
        let Self { name, len, .. } = self;
        Some(StoreError::damaged(match self.size {
            None => format!("{name:?} is missing"),
            Some(size) if size < *len => {
                format!("{name:?} has {size} bytes, but the index expects {len}")
            }
            Some(_) if self.has_wrong_header => format!("{name:?} has a wrong header"),
            Some(_) => return None,
        }))
    }

    /// Durably lets a damaged file pass the next comparison. What it lacks becomes zeros, which fail
    /// their checksum when they are read.
    pub fn patch(&self, files: &dyn FileSystem) -> Result<()> {
        let file = open_or_create(files, self.name)?;
        if self.size < Some(self.len) {
            file.truncate(self.len)?;
        }
        if self.has_wrong_header {
            file.write_at(FILE_HEADER, 0)?;
        }
        Ok(files.sync(&[self.name])?)
    }
}

pub(crate) struct Inventory {
    pub listed: Vec<Listed>,
    unlisted: Vec<FileName>,
}

impl Inventory {
    /// Changes no file.
    pub fn take(
        files: &dyn FileSystem,
        meta: &Meta,
        records: &BTreeMap<u32, FileInfo>,
    ) -> Result<Self> {
        let mut lengths = BTreeMap::new();
        for (id, info) in records {
            lengths.insert(FileName::Records(*id), info.len);
        }
        for stage in meta.stage_files() {
            lengths.insert(FileName::Stage(stage.file), stage.contents.size);
        }
        let mut unlisted = files.list()?;
        unlisted.retain(|name| !lengths.contains_key(name));
        let listed = lengths
            .into_iter()
            .map(|(name, len)| Listed::read(files, name, len))
            .collect::<Result<_>>()?;
        Ok(Self { listed, unlisted })
    }

    /// The record files that are short or missing.
    pub fn short_records(&self) -> impl Iterator<Item = u32> {
        let short = self.listed.iter().filter(|file| file.size < Some(file.len));
        short.filter_map(|file| file.name.records_id())
    }

    pub fn unlisted_records(&self) -> impl Iterator<Item = u32> {
        self.unlisted.iter().filter_map(|name| name.records_id())
    }

    /// The files that have leftovers, each with the offset at which those begin.
    pub fn leftovers(&self) -> impl Iterator<Item = (FileName, u64)> {
        let long = self.listed.iter().filter(|file| file.size > Some(file.len));
        let tails = long.map(|file| (file.name, file.len));
        tails.chain(self.unlisted.iter().map(|name| (*name, 0)))
    }

    /// Whether a pack may have moved records between a listed file and an unlisted one.
    pub fn may_have_moved_records(&self) -> bool {
        self.short_records().next().is_some() && self.unlisted_records().next().is_some()
    }

    /// Gives each listed file its listed length, and removes the others.
    pub fn discard_leftovers(&self, files: &dyn FileSystem) -> Result<()> {
        if self.may_have_moved_records() {
            return Err(StoreError::damaged(
                "a record file is short or missing, and the index does not list another that may \
                 have its records",
            ));
        }
        for file in self
            .listed
            .iter()
            .filter(|file| file.size != Some(file.len))
        {
            open_or_create(files, file.name)?.truncate(file.len)?;
        }
        for name in &self.unlisted {
            files.remove(*name)?;
        }
        Ok(())
    }
}

pub(crate) fn open_or_create(files: &dyn FileSystem, name: FileName) -> io::Result<Arc<dyn File>> {
    ignore_missing(files.open(name))?.map_or_else(|| files.create(name), Ok)
}

/// Reads a stage's file, and returns whether it has the stage's contents.
pub(crate) fn is_intact(files: &dyn FileSystem, stage: Stage) -> Result<bool> {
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
