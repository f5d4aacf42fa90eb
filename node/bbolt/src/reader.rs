//! Reads the buckets of an untrusted file. Reading a bucket takes time linear in the file's size.

use std::sync::Arc;
use std::vec::IntoIter;

use bytes::{Buf as _, Bytes};

use crate::checksum;
use crate::error::Error;
use crate::limits::{BRANCH_BYTES_MAX, DEPTH_MAX, KEY_BYTES_MAX, PAGE_BYTES_MAX};
use crate::meta::{META_PAGES, Meta};
use crate::page::{self, Element, Header, Target};
use crate::source::Source;

/// An open file. Cheap to clone.
#[derive(Clone)]
pub struct Database {
    source: Arc<dyn Source>,
    meta: Meta,
    has_checksum: bool,
}

impl Database {
    /// Reads the meta pages of a database, or of a snapshot.
    pub fn open(source: impl Source) -> Result<Self, Error> {
        let meta = Meta::read(&source)?;
        let found = source.size()?;
        let needed = meta.pages.saturating_mul(meta.page_bytes.into());
        if found < needed {
            return Err(Error::Truncated { found, needed });
        }
        Ok(Self {
            source: Arc::new(source),
            meta,
            has_checksum: checksum::is_present(found),
        })
    }

    /// Whether the file ends with a checksum, as a snapshot does.
    pub const fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// Reads the whole file, and compares it with the checksum at its end.
    pub fn verify_checksum(&self) -> Result<(), Error> {
        checksum::verify(&*self.source)
    }

    /// Returns the pairs of the bucket `name`, if it exists.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Pairs>, Error> {
        let mut buckets = Walk::new(self);
        buckets.descend(self.meta.root)?;
        while let Some(Element { key, target }) = buckets.next_leaf()? {
            if let Target::Bucket(value) = target
                && key == name
            {
                return self.open_bucket(buckets.page, value).map(Some);
            }
        }
        Ok(None)
    }

    /// Opens the bucket that `value`, in the page `parent`, describes.
    fn open_bucket(&self, parent: u64, mut value: Bytes) -> Result<Pairs, Error> {
        let (Ok(root), Ok(_sequence)) = (value.try_get_u64_le(), value.try_get_u64_le()) else {
            return Err(Error::damaged(parent, "has a bucket without a header"));
        };
        let mut walk = Walk::new(self);
        if root == 0 {
            walk.enter(parent, &value)?;
        } else {
            walk.descend(root)?;
        }
        Ok(Pairs(walk))
    }

    /// Reads the page `id` with its overflow.
    fn read_page(&self, id: u64) -> Result<Bytes, Error> {
        if !(META_PAGES..self.meta.pages).contains(&id) {
            return Err(Error::damaged(id, "is referenced, but outside the file"));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let mut page = vec![0; self.meta.page_bytes as usize];
        self.source.fill(&mut page, id * page_bytes)?;
        let header = Header::decode(&page).filter(|header| header.id == id);
        let header = header.ok_or(Error::damaged(id, "has the ID of another page"))?;
        let pages = 1 + u64::from(header.overflow);
        if pages > 1 {
            let fits = id + pages <= self.meta.pages && pages * page_bytes <= PAGE_BYTES_MAX;
            let bytes = usize::try_from(pages * page_bytes).ok().filter(|_| fits);
            let first = page.len();
            page.resize(bytes.ok_or(Error::damaged(id, "is too large"))?, 0);
            self.source
                .fill(&mut page[first..], (id + 1) * page_bytes)?;
        }
        Ok(page.into())
    }
}

/// A depth-first traversal of one tree.
struct Walk {
    database: Database,
    /// The unvisited elements of each page from the root down, with the page's size.
    path: Vec<(IntoIter<Element>, usize)>,
    /// The last page entered.
    page: u64,
    /// How many more pages may be read. A tree that needs more refers to some page twice.
    budget: u64,
    last_key: Bytes,
}

impl Walk {
    fn new(database: &Database) -> Self {
        Self {
            database: database.clone(),
            path: Vec::new(),
            page: 0,
            budget: database.meta.pages,
            last_key: Bytes::new(),
        }
    }

    fn descend(&mut self, id: u64) -> Result<(), Error> {
        let branch_bytes: usize = self.path.iter().map(|(_, bytes)| bytes).sum();
        if self.path.len() == DEPTH_MAX || branch_bytes > BRANCH_BYTES_MAX {
            return Err(Error::damaged(id, "is nested too deeply"));
        }
        let page = self.database.read_page(id)?;
        let pages = page.len() as u64 / u64::from(self.database.meta.page_bytes);
        let budget = self.budget.checked_sub(pages);
        self.budget = budget.ok_or(Error::damaged(id, "is in a tree that repeats pages"))?;
        self.enter(id, &page)
    }

    fn enter(&mut self, id: u64, page: &Bytes) -> Result<(), Error> {
        let elements = page::decode(id, page)?;
        self.path.push((elements.into_iter(), page.len()));
        self.page = id;
        Ok(())
    }

    fn next_leaf(&mut self) -> Result<Option<Element>, Error> {
        while let Some((elements, _)) = self.path.last_mut() {
            let Some(element) = elements.next() else {
                self.path.pop();
                continue;
            };
            if let Target::Child(child) = element.target {
                self.descend(child)?;
                continue;
            }
            // This also rejects an empty key, as bbolt does.
            if element.key <= self.last_key || element.key.len() > KEY_BYTES_MAX {
                return Err(Error::damaged(self.page, "has a misplaced or invalid key"));
            }
            self.last_key = element.key.clone();
            return Ok(Some(element));
        }
        Ok(None)
    }
}

/// A bucket's keys and values, in ascending key order. It ends after an error.
pub struct Pairs(Walk);

impl Iterator for Pairs {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let element = self.0.next_leaf().transpose()?;
        let pair = element.and_then(|Element { key, target }| match target {
            Target::Value(value) => Ok((key, value)),
            _ => Err(Error::damaged(self.0.page, "has a nested bucket")),
        });
        Some(pair.inspect_err(|_| self.0.path.clear()))
    }
}
