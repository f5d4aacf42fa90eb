//! An object store, with errors that name their cause. All names are relative to its URL.

mod clients;
mod directory;
mod identity;
mod limits;
mod listing;
mod options;
mod tls;
mod transport;

use std::fmt;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, future};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use standby_control::archive::{
    ACCESS_DENIED, ARCHIVE_DAMAGED, BUCKET_NOT_FOUND, INVALID_SNAPSHOT, STORE_UNREACHABLE,
    VOLUME_ERROR,
};

use self::directory::Found;
use self::options::Secrets;
pub use self::options::{Addressing, Checksum, StoreOptions};
pub use self::tls::trusting;
use crate::error::{Error, Result};
use crate::fingerprint::fingerprint;
use crate::format::Keys;
use crate::limits::DOWNLOAD_BYTES;

/// The error codes of S3 and Azure for an object that a lifecycle rule has moved to an offline tier.
const OFFLINE_TIER_CODES: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];

/// An object in a listing.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    /// Its name, relative to the listed directory.
    pub name: String,
    pub bytes: u64,
    pub modified_ms: u64,
}

impl Listed {
    fn below(dir: &Path, meta: &ObjectMeta) -> Option<Self> {
        Some(Self {
            name: relative(dir, &meta.location)?,
            bytes: meta.size,
            modified_ms: u64::try_from(meta.last_modified.timestamp_millis()).unwrap_or(0),
        })
    }
}

/// The rest of `path`, if it is below `dir`.
fn relative(dir: &Path, path: &Path) -> Option<String> {
    let rest: Path = path.prefix_match(dir)?.collect();
    Some(String::from(rest)).filter(|rest| !rest.is_empty())
}

/// A client of the store. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    client: Arc<dyn ObjectStore>,
    prefix: Path,
    /// Set if the store is a directory.
    root: Option<PathBuf>,
    url: Arc<str>,
    secrets: Arc<Secrets>,
    /// Where workload identity takes the credentials from, for error messages.
    identity: Option<&'static str>,
}

/// The contents of one directory of a store.
pub(crate) struct Listing {
    pub objects: Vec<Listed>,
    /// The names of its subdirectories.
    pub dirs: Vec<String>,
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl Store {
    /// Reads the credentials, CAs and keys, and builds a client. Makes no request.
    pub fn open(options: &StoreOptions) -> Result<Self> {
        Self::with_secrets(options, options.secrets(&|name| std::env::var(name).ok())?)
    }

    /// Like [`Store::open`], but keeps this client with its connections if no file has changed.
    pub fn reopen(&self, options: &StoreOptions) -> Result<Self> {
        let secrets = options.secrets(&|name| std::env::var(name).ok())?;
        if secrets == *self.secrets {
            return Ok(self.clone());
        }
        Self::with_secrets(options, secrets)
    }

    fn with_secrets(options: &StoreOptions, secrets: Secrets) -> Result<Self> {
        let (client, prefix, root) = clients::build(options, &secrets)?;
        Ok(Self {
            client,
            prefix,
            root,
            url: options.url.as_deref().unwrap_or_default().into(),
            secrets: Arc::new(secrets),
            identity: identity::source(options, &|name| std::env::var_os(name).is_some()),
        })
    }

    /// The store whose URL is this one's with the directory `name`.
    pub fn below(&self, name: &str) -> Result<Self> {
        Ok(Self {
            prefix: self.path(name)?,
            url: format!("{}/{name}", self.url).into(),
            ..self.clone()
        })
    }

    /// The names of the directories at the URL.
    pub async fn dirs(&self) -> Result<Vec<String>> {
        Ok(self.list_dir("").await?.dirs)
    }

    /// Where the objects below `name` are, if the store is a directory.
    pub fn local_dir(&self, name: &str) -> Option<PathBuf> {
        Some(self.root.as_ref()?.join(self.path(name).ok()?.as_ref()))
    }

    pub(crate) fn keys(&self) -> &Keys {
        &self.secrets.keys
    }

    fn path(&self, name: &str) -> Result<Path> {
        let path = format!("{}/{name}", self.prefix);
        Path::parse(path.trim_matches('/')).map_err(Error::configuration)
    }

    /// Classifies an error of the library. For some requests, the HTTP status is only in its text.
    fn error(&self, doing: &str, name: &str, error: &object_store::Error) -> Error {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        let text = error.to_string();
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
        let kind = directory::io_kind(error);
        let (reason, what) = if kind == Some(ErrorKind::ReadOnlyFilesystem) {
            (ACCESS_DENIED, "the volume is read-only")
        } else if matches!(
            kind,
            Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        ) {
            (STORE_UNREACHABLE, "the volume is full")
        } else if has_any(&OFFLINE_TIER_CODES) {
            // Only this object is at fault, and it is usable again once it is rehydrated (B8).
            let what = "it is in an offline storage tier, such as Archive or Glacier";
            (ARCHIVE_DAMAGED, what)
        } else if matches!(error, PermissionDenied { .. } | Unauthenticated { .. })
            || has_any(&["status code: 401", "status code: 403", "Permission denied"])
        {
            (ACCESS_DENIED, "access is denied")
        } else if has_any(&identity::TOKEN_REQUESTS)
            && has_any(&["status code: 400", "status code: 404"])
        {
            (ACCESS_DENIED, "the platform gave no credentials")
        } else if has_any(&["status code: 404"]) {
            (BUCKET_NOT_FOUND, "the bucket does not exist")
        } else {
            (STORE_UNREACHABLE, "the request failed")
        };
        let identity = self
            .identity
            .map(|source| format!(" (credentials: {source})"));
        let url = &self.url;
        let identity = identity.unwrap_or_default();
        let doing = format!("cannot {doing} {url}/{name}, because {what}{identity}");
        Error::caused_by(reason, doing, error)
    }

    /// Applies a timeout to a call if the store is a directory. The client of a bucket has its own.
    async fn call<T>(
        &self,
        call: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        match self.root {
            Some(_) => directory::bounded(call).await,
            None => call.await,
        }
    }

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let put = self
            .call(self.client.put(&self.path(name)?, bytes.into()))
            .await;
        put.map(drop)
            .map_err(|error| self.error("write", name, &error))
    }

    /// Reads an object of at most `max_bytes`; `None` if it does not exist.
    pub(crate) async fn get(&self, name: &str, max_bytes: usize) -> Result<Option<Bytes>> {
        let failed = |error| self.error("read", name, &error);
        let found = match self.call(self.client.get(&self.path(name)?)).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(object_store::Error::PermissionDenied { .. }) if self.is_unlisted(name).await => {
                return Ok(None);
            }
            found => found.map_err(failed)?,
        };
        if found.meta.size > max_bytes as u64 {
            let what = format!("it has more than {max_bytes} bytes");
            return Err(Error::damaged(name, what));
        }
        self.call(found.bytes()).await.map(Some).map_err(failed)
    }

    /// Whether a listing shows that `name` does not exist. With rights only under a prefix, Ceph
    /// answers the read of a missing object with 403.
    async fn is_unlisted(&self, name: &str) -> bool {
        let (directory, file) = name.rsplit_once('/').unwrap_or(("", name));
        let listed = self.list_dir(directory).await;
        listed.is_ok_and(|listing| listing.objects.iter().all(|object| object.name != file))
    }

    /// The metadata of an etcd snapshot.
    async fn head(&self, name: &str) -> Result<ObjectMeta> {
        match self.call(self.client.head(&self.path(name)?)).await {
            Err(object_store::Error::NotFound { .. }) => {
                // Only a listing tells a missing bucket from a missing object.
                self.list_dir(name).await?;
                let message = format!("{}/{name} does not exist", self.url);
                Err(Error::new(INVALID_SNAPSHOT, message))
            }
            meta => meta.map_err(|error| self.error("read", name, &error)),
        }
    }

    /// A fingerprint of an object that differs once the object is replaced.
    pub async fn fingerprint(&self, name: &str) -> Result<String> {
        let meta = self.head(name).await?;
        // A file's tag has its inode number, which a network file system need not keep.
        let tag = meta.e_tag.filter(|_| self.root.is_none());
        let version = tag.unwrap_or_else(|| meta.last_modified.timestamp_micros().to_string());
        Ok(fingerprint(&format!("object {} {version}", meta.size)))
    }

    /// Copies an object of any size to `out`.
    pub async fn download(&self, name: &str, out: &mut impl Write) -> Result<()> {
        let path = self.path(name)?;
        let failed = |error| self.error("read", name, &error);
        let size = self.head(name).await?.size;
        let mut start = 0;
        while start < size {
            let end = size.min(start + DOWNLOAD_BYTES);
            let bytes = self.call(self.client.get_range(&path, start..end)).await;
            let written = out.write_all(&bytes.map_err(failed)?);
            written.map_err(|error| Error::caused_by(VOLUME_ERROR, "cannot download", &error))?;
            start = end;
        }
        Ok(())
    }

    /// Deletes an object, which another archiver may have deleted already.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.call(self.client.delete(&self.path(name)?)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.error("delete", name, &error)),
        }
    }

    /// The objects and the names of the directories in `dir`.
    pub(crate) async fn list_dir(&self, dir: &str) -> Result<Listing> {
        let path = self.path(dir)?;
        let failed = |error| self.error("list", dir, &error);
        let Some(root) = &self.root else {
            let listed = self.client.list_with_delimiter(Some(&path)).await;
            let listed = listed.map_err(failed)?;
            let objects = listed.objects.iter();
            let dirs = listed.common_prefixes.iter();
            return Ok(Listing {
                objects: objects
                    .filter_map(|object| Listed::below(&path, object))
                    .collect(),
                dirs: dirs.filter_map(|prefix| relative(&path, prefix)).collect(),
            });
        };
        let mut objects = Vec::new();
        let mut dirs = Vec::new();
        let mut entries = directory::list(root.join(path.as_ref()), 1).boxed();
        while let Some(found) = entries.try_next().await.map_err(failed)? {
            match found {
                Found::Object(object) => objects.push(object),
                Found::Directory(name) => dirs.push(name),
            }
        }
        dirs.sort();
        Ok(Listing { objects, dirs })
    }

    /// Whether an object is below `dir`. A versioned bucket also lists directories that hold only delete
    /// markers, and a hierarchical one keeps empty directories.
    pub(crate) async fn has_object(&self, dir: &str) -> Result<bool> {
        let mut objects = std::pin::pin!(self.list(dir)?);
        Ok(objects.try_next().await?.is_some())
    }

    /// The objects below `dir`, one page of the listing at a time.
    pub(crate) fn list<'a>(
        &'a self,
        dir: &'a str,
    ) -> Result<impl Stream<Item = Result<Listed>> + 'a> {
        self.list_after(dir, None)
    }

    /// Like [`Store::list`], but begins after a name in a flat directory. A store may ignore that.
    pub(crate) fn list_after<'a>(
        &'a self,
        dir: &'a str,
        after: Option<String>,
    ) -> Result<impl Stream<Item = Result<Listed>> + 'a> {
        let path = self.path(dir)?;
        let objects = if let Some(root) = &self.root {
            let object = |found| match found {
                Found::Object(object) => Some(object),
                Found::Directory(_) => None,
            };
            let after = after.unwrap_or_default();
            let entries = directory::list_after(root.join(path.as_ref()), usize::MAX, after);
            entries.map_ok(object).boxed()
        } else {
            let objects = match after {
                Some(after) => {
                    let offset = self.path(&format!("{dir}/{after}"))?;
                    self.client.list_with_offset(Some(&path), &offset)
                }
                None => self.client.list(Some(&path)),
            };
            objects
                .map_ok(move |object| Listed::below(&path, &object))
                .boxed()
        };
        let objects = objects.try_filter_map(future::ok);
        Ok(objects.map_err(move |error| self.error("list", dir, &error)))
    }
}

#[cfg(test)]
mod tests;
