//! The directory for a client's certificates and password.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use tempfile::{NamedTempFile, TempDir};

use crate::error::{Error, Result};

const PRIVATE: u32 = 0o700;

pub(super) struct Directory {
    /// Absolute, and fit for a line of `ZConfig`.
    pub path: String,
    _temporary: Option<TempDir>,
}

impl Directory {
    /// Without a `given` path, the directory is removed when this is dropped.
    pub fn create(given: Option<&Path>) -> Result<Self> {
        let parent = given.map_or_else(std::env::temp_dir, Path::to_owned);
        let create = || {
            let temporary = given.is_none().then(|| {
                tempfile::Builder::new()
                    .prefix("standby-")
                    .permissions(Permissions::from_mode(PRIVATE))
                    .tempdir_in(&parent)
            });
            let temporary = temporary.transpose()?;
            let path = std::path::absolute(temporary.as_ref().map_or(&*parent, TempDir::path))?;
            let path = path
                .to_str()
                .filter(|path| !path.contains(char::is_control));
            let path = path.ok_or_else(|| io::Error::other("the path is not printable UTF-8"))?;
            DirBuilder::new()
                .recursive(true)
                .mode(PRIVATE)
                .create(path)?;
            Ok(Self {
                path: path.to_owned(),
                _temporary: temporary,
            })
        };
        create().map_err(|source| failed(&parent, source))
    }

    /// Writes a file that only the user can read. One with other content may be the only copy of a
    /// key, and is never replaced.
    pub fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = Path::new(&self.path).join(name);
        let write = || {
            match fs::read(&path) {
                Ok(found) if found != content => {
                    return Err(io::Error::other("it exists with other content"));
                }
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let mut file = NamedTempFile::new_in(&self.path)?;
            file.write_all(content)?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(|source| failed(&path, source))
    }
}

fn failed(path: &Path, source: io::Error) -> Error {
    Error::Local {
        what: format!("write to {}", path.display()),
        flag: "--dir",
        source,
    }
}
