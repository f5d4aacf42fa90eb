//! The rewind file: a header, one line of JSON for each key with both of its values, and a checksum.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::gateway::Binary;
use crate::limits::{LINE_BYTES_MAX, QUOTA_KEY_OVERHEAD_BYTES};
use crate::report::Sizes;
use crate::{Error, Result};

const VERSION: u32 = 1;

/// A key with its value before and after the rewind. `None` means that the key does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Change {
    pub key: Binary,
    /// The revision that wrote `before`, or zero if the key did not exist.
    pub mod_revision: i64,
    pub before: Option<Binary>,
    pub after: Option<Binary>,
}

impl Change {
    pub fn sizes(&self) -> Sizes {
        Sizes {
            before: self.before.as_ref().map(|value| value.len() as u64),
            after: self.after.as_ref().map(|value| value.len() as u64),
        }
    }

    /// The size of the key and both of its values.
    pub fn bytes(&self) -> usize {
        let values = self.before.iter().chain(&self.after);
        self.key.len() + values.map(|value| value.len()).sum::<usize>()
    }

    /// How many bytes of the quota the write takes. A deletion takes none.
    pub fn quota_cost(&self) -> u64 {
        match &self.after {
            Some(value) => QUOTA_KEY_OVERHEAD_BYTES + (self.key.len() + value.len()) as u64,
            None => 0,
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Line {
    StandbyRewind {
        version: u32,
        #[serde(default)]
        cluster_id: String,
    },
    Change(Change),
    /// The last line, with the checksum of all earlier ones.
    End {
        crc32c: u32,
    },
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> Error {
    move |cause| Error::File {
        path: path.to_owned(),
        cause,
    }
}

fn directory(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Writes a rewind file. Only its owner can read it, and it gets its name once it is complete.
pub(super) struct Writer {
    path: PathBuf,
    out: BufWriter<NamedTempFile>,
    crc32c: u32,
}

impl Writer {
    pub fn create(path: &Path, cluster_id: &str) -> Result<Self> {
        if path.symlink_metadata().is_ok() {
            return Err(file_error(path)(io::ErrorKind::AlreadyExists.into()));
        }
        let file = NamedTempFile::with_prefix_in("standby-rewind-unfinished-", directory(path));
        let mut writer = Self {
            path: path.to_owned(),
            out: BufWriter::new(file.map_err(file_error(path))?),
            crc32c: 0,
        };
        writer.write(&Line::StandbyRewind {
            version: VERSION,
            cluster_id: cluster_id.to_owned(),
        })?;
        Ok(writer)
    }

    pub fn add(&mut self, change: Change) -> Result<()> {
        self.write(&Line::Change(change))
    }

    fn write(&mut self, line: &Line) -> Result<()> {
        let mut bytes = serde_json::to_vec(line).expect("a line has only strings and integers");
        bytes.push(b'\n');
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes);
        self.out.write_all(&bytes).map_err(file_error(&self.path))
    }

    /// Makes the file durable.
    pub fn finish(mut self) -> Result<Journal> {
        let crc32c = self.crc32c;
        self.write(&Line::End { crc32c })?;
        let Self { path, out, .. } = self;
        let persist = || {
            let temporary = out.into_inner()?;
            temporary.as_file().sync_all()?;
            let file = temporary.persist_noclobber(&path)?;
            File::open(directory(&path))?.sync_all()?;
            Ok(file)
        };
        let file = persist().map_err(file_error(&path))?;
        Ok(Journal { path, file })
    }
}

/// A complete rewind file. It stays open, so that every pass reads the same file even if its path is
/// replaced.
pub(super) struct Journal {
    path: PathBuf,
    file: File,
}

impl Journal {
    pub fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(file_error(path))?;
        let path = path.to_owned();
        Ok(Self { path, file })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn read(&self) -> Result<Reader<'_>> {
        (&self.file).rewind().map_err(file_error(&self.path))?;
        let mut reader = Reader {
            path: &self.path,
            input: BufReader::new(&self.file),
            cluster_id: String::new(),
            size: self.file.metadata().map_err(file_error(&self.path))?.len(),
            offset: 0,
            crc32c: 0,
            has_ended: false,
        };
        let why = match reader.line()? {
            Some(Line::StandbyRewind {
                version: VERSION,
                cluster_id,
            }) => {
                reader.cluster_id = cluster_id;
                return Ok(reader);
            }
            Some(Line::StandbyRewind { version, .. }) => {
                format!("has version {version}, which needs a newer plugin")
            }
            _ => "is not a rewind file".to_owned(),
        };
        Err(Error::Refused(format!("{} {why}", self.path.display())))
    }
}

pub(super) struct Reader<'a> {
    path: &'a Path,
    input: BufReader<&'a File>,
    pub cluster_id: String,
    pub size: u64,
    pub offset: u64,
    crc32c: u32,
    has_ended: bool,
}

impl Reader<'_> {
    /// The next change. The file is known to be intact only once this has returned `None`.
    pub fn next(&mut self) -> Result<Option<Change>> {
        if self.has_ended {
            return Ok(None);
        }
        let expected = self.crc32c;
        match self.line()? {
            Some(Line::Change(change)) => Ok(Some(change)),
            Some(Line::End { crc32c }) if crc32c == expected && self.offset == self.size => {
                self.has_ended = true;
                Ok(None)
            }
            _ => Err(Error::Refused(format!(
                "{} is truncated or damaged",
                self.path.display()
            ))),
        }
    }

    /// Reads the next line. Returns `None` if it is missing or malformed.
    fn line(&mut self) -> Result<Option<Line>> {
        let mut bytes = Vec::new();
        let mut input = self.input.by_ref().take(LINE_BYTES_MAX);
        input
            .read_until(b'\n', &mut bytes)
            .map_err(file_error(self.path))?;
        self.offset += bytes.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes);
        Ok(serde_json::from_slice(&bytes).ok())
    }
}

#[cfg(test)]
mod tests;
