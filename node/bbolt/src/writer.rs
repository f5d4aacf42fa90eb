//! Writes a file front to back from sorted pairs.
//!
//! The meta pages come first, but name the root, which comes last. So the same pairs are written
//! twice: to [`Writer::measuring`] for the [`Layout`], and then for real.

use std::io::{self, Write};

use bytes::{BufMut as _, Bytes};

use crate::limits::{KEY_BYTES_MAX, WRITTEN_PAGE_BYTES};
use crate::meta::{META_PAGES, Meta};
use crate::page::{self, Element, HEADER_BYTES, Target};

const PAGE_BYTES: usize = WRITTEN_PAGE_BYTES as usize;
/// bbolt panics when it rebalances a page whose parent has a single child.
const ELEMENTS_MIN: usize = 2;

/// What the meta pages say about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    root: u64,
    pages: u64,
}

impl Layout {
    /// The file's size.
    pub const fn bytes(self) -> u64 {
        self.pages * WRITTEN_PAGE_BYTES as u64
    }
}

/// Writes buckets in ascending order of name, and their pairs in ascending order of key.
pub struct Writer<W> {
    pages: Pages<W>,
    buckets: Tree,
    /// The bucket being written.
    bucket: Option<(Bytes, Tree)>,
    /// What the meta pages say, unless this only measures.
    promised: Option<Layout>,
}

impl Writer<io::Sink> {
    /// A writer that only computes the layout.
    pub fn measuring() -> Self {
        Self::start(io::sink(), None)
    }
}

impl<W: Write> Writer<W> {
    /// Starts a file with the layout that was measured for the same pairs.
    pub fn new(mut out: W, layout: Layout) -> io::Result<Self> {
        for id in 0..META_PAGES {
            let meta = Meta {
                page_bytes: WRITTEN_PAGE_BYTES,
                root: layout.root,
                pages: layout.pages,
                transaction: id,
            };
            out.write_all(&meta.encode(id))?;
        }
        Ok(Self::start(out, Some(layout)))
    }

    fn start(out: W, promised: Option<Layout>) -> Self {
        let pages = Pages {
            out,
            next: META_PAGES,
            buffer: Vec::new(),
        };
        Self {
            pages,
            buckets: Tree::default(),
            bucket: None,
            promised,
        }
    }

    /// Starts the next bucket.
    pub fn bucket(&mut self, name: &[u8]) -> io::Result<()> {
        self.finish_bucket()?;
        self.bucket = Some((Bytes::copy_from_slice(name), Tree::default()));
        Ok(())
    }

    /// Adds a pair to the current bucket.
    pub fn put(&mut self, key: Bytes, value: Bytes) -> io::Result<()> {
        let Some((_, tree)) = &mut self.bucket else {
            return Err(io::Error::other("a pair was written before any bucket"));
        };
        tree.add(&mut self.pages, key, Target::Value(value))
    }

    /// Writes the remaining pages.
    pub fn finish(mut self) -> io::Result<Layout> {
        self.finish_bucket()?;
        let root = self.buckets.finish(&mut self.pages)?;
        let pages = self.pages.next;
        let layout = Layout { root, pages };
        if self.promised.is_some_and(|promised| promised != layout) {
            return Err(io::Error::other("the pairs differ from the measured ones"));
        }
        self.pages.out.flush()?;
        Ok(layout)
    }

    fn finish_bucket(&mut self) -> io::Result<()> {
        let Some((name, tree)) = self.bucket.take() else {
            return Ok(());
        };
        let mut value = Vec::new();
        value.put_u64_le(tree.finish(&mut self.pages)?);
        // The bucket's sequence, which etcd does not use.
        value.put_u64_le(0);
        let bucket = Target::Bucket(value.into());
        self.buckets.add(&mut self.pages, name, bucket)
    }
}

/// Numbers pages in the order in which they are written.
struct Pages<W> {
    out: W,
    next: u64,
    buffer: Vec<u8>,
}

impl<W: Write> Pages<W> {
    fn write(&mut self, elements: &[Element]) -> io::Result<u64> {
        let id = self.next;
        page::encode(id, PAGE_BYTES, elements, &mut self.buffer)?;
        self.out.write_all(&self.buffer)?;
        self.next += (self.buffer.len() / PAGE_BYTES) as u64;
        Ok(id)
    }

    /// Writes a page that is not empty, and returns its element for the parent.
    fn write_child(&mut self, elements: &[Element]) -> io::Result<Element> {
        Ok(Element {
            // A copy, so that a branch does not keep its children's buffers alive.
            key: Bytes::copy_from_slice(&elements[0].key),
            target: Target::Child(self.write(elements)?),
        })
    }
}

/// The right edge of a tree: the elements of each level that are not written yet, leaves first.
#[derive(Default)]
struct Tree {
    levels: Vec<Level>,
}

#[derive(Default)]
struct Level {
    elements: Vec<Element>,
    bytes: usize,
}

impl Tree {
    fn add(&mut self, pages: &mut Pages<impl Write>, key: Bytes, target: Target) -> io::Result<()> {
        let last = self.levels.first().and_then(|level| level.elements.last());
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) || last.is_some_and(|last| last.key >= key) {
            let problem = format!("the key {key:?} is empty, too long or out of order");
            return Err(io::Error::other(problem));
        }
        self.push(pages, 0, Element { key, target })
    }

    /// Adds an element to a level, and writes a full page if enough elements remain for the next.
    fn push(
        &mut self,
        pages: &mut Pages<impl Write>,
        height: usize,
        element: Element,
    ) -> io::Result<()> {
        if height == self.levels.len() {
            self.levels.push(Level::default());
        }
        let level = &mut self.levels[height];
        let overflows = HEADER_BYTES + level.bytes > PAGE_BYTES;
        level.bytes += element.bytes();
        level.elements.push(element);
        if !overflows || level.elements.len() < 2 * ELEMENTS_MIN {
            return Ok(());
        }
        let full = level.elements.len() - ELEMENTS_MIN;
        let child = pages.write_child(&level.elements[..full])?;
        level.elements.drain(..full);
        level.bytes = level.elements.iter().map(Element::bytes).sum();
        self.push(pages, height + 1, child)
    }

    /// Writes the right edge, and returns the root page.
    fn finish(mut self, pages: &mut Pages<impl Write>) -> io::Result<u64> {
        let mut height = 0;
        while height + 1 < self.levels.len() {
            let child = pages.write_child(&self.levels[height].elements)?;
            height += 1;
            self.push(pages, height, child)?;
        }
        pages.write(&self.levels.pop().unwrap_or_default().elements)
    }
}
