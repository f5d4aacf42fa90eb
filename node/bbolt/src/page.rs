//! Branch and leaf pages: a header, an array of elements, then the elements' keys and values. All
//! numbers are little-endian.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::error::Error;

pub(crate) const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
pub(crate) const META: u16 = 4;
/// The flag of a leaf element whose value is a bucket.
const BUCKET: u32 = 1;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub id: u64,
    pub flags: u16,
    pub count: u16,
    /// The number of following pages that belong to this one.
    pub overflow: u32,
}

impl Header {
    pub fn decode(page: &[u8]) -> Option<Self> {
        let mut bytes = page.get(..HEADER_BYTES)?;
        Some(Self {
            id: bytes.get_u64_le(),
            flags: bytes.get_u16_le(),
            count: bytes.get_u16_le(),
            overflow: bytes.get_u32_le(),
        })
    }

    pub fn encode(self, page: &mut Vec<u8>) {
        page.put_u64_le(self.id);
        page.put_u16_le(self.flags);
        page.put_u16_le(self.count);
        page.put_u32_le(self.overflow);
    }
}

/// What a key of a page stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// In a branch: the page whose first key this is.
    Child(u64),
    /// In a leaf: a value.
    Value(Bytes),
    /// In a leaf: a bucket's root page and sequence. If the root is 0, its only page follows.
    Bucket(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Element {
    pub key: Bytes,
    pub target: Target,
}

impl Element {
    fn value(&self) -> &[u8] {
        match &self.target {
            Target::Child(_) => &[],
            Target::Value(value) | Target::Bucket(value) => value,
        }
    }

    /// The space that it takes in a page.
    pub fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value().len()
    }
}

/// Decodes the elements of the page `id`. Their keys and values are slices of `page`.
pub(crate) fn decode(id: u64, page: &Bytes) -> Result<Vec<Element>, Error> {
    let header = Header::decode(page).ok_or(Error::damaged(id, "has no header"))?;
    if header.flags != LEAF && (header.flags != BRANCH || header.count == 0) {
        return Err(Error::damaged(id, "is neither a branch nor a leaf"));
    }
    let mut bytes = HEADER_BYTES;
    let elements = (0..usize::from(header.count)).map(|number| {
        let at = HEADER_BYTES + number * ELEMENT_BYTES;
        let element = decode_element(page, at, header.flags == BRANCH)?;
        // Overlapping elements would let a small file expand without bound.
        bytes += element.bytes();
        (bytes <= page.len()).then_some(element)
    });
    let elements: Option<Vec<_>> = elements.collect();
    elements.ok_or(Error::damaged(id, "has elements that do not fit in it"))
}

fn decode_element(page: &Bytes, at: usize, is_branch: bool) -> Option<Element> {
    let mut fields = page.get(at..at + ELEMENT_BYTES)?;
    let slice = |from: usize, bytes: u32| {
        let to = from.checked_add(bytes as usize)?;
        (to <= page.len()).then(|| page.slice(from..to))
    };
    let flags = if is_branch { 0 } else { fields.get_u32_le() };
    let key_at = at.checked_add(fields.get_u32_le() as usize)?;
    let key = slice(key_at, fields.get_u32_le())?;
    let target = if is_branch {
        Target::Child(fields.get_u64_le())
    } else {
        let value = slice(key_at + key.len(), fields.get_u32_le())?;
        if flags & BUCKET == 0 {
            Target::Value(value)
        } else {
            Target::Bucket(value)
        }
    };
    Some(Element { key, target })
}

/// Replaces `page` with the page `id`, padded to a multiple of `page_bytes`. The elements are all
/// children, or none is.
pub(crate) fn encode(
    id: u64,
    page_bytes: usize,
    elements: &[Element],
    page: &mut Vec<u8>,
) -> io::Result<()> {
    let too_large = |_| io::Error::other("a value is too large for a bbolt page");
    let narrow = |number: usize| u32::try_from(number).map_err(too_large);
    let bytes = HEADER_BYTES + elements.iter().map(Element::bytes).sum::<usize>();
    let is_child = |element: &Element| matches!(element.target, Target::Child(_));
    let is_branch = elements.first().is_some_and(is_child);
    let header = Header {
        id,
        flags: if is_branch { BRANCH } else { LEAF },
        count: u16::try_from(elements.len()).map_err(too_large)?,
        overflow: narrow(bytes.div_ceil(page_bytes) - 1)?,
    };
    page.clear();
    header.encode(page);
    let mut key_at = HEADER_BYTES + elements.len() * ELEMENT_BYTES;
    for element in elements {
        // An element's offset counts from the element.
        let offset = narrow(key_at - page.len())?;
        let key = element.key.len();
        let value = element.value().len();
        if let Target::Child(child) = element.target {
            page.put_u32_le(offset);
            page.put_u32_le(narrow(key)?);
            page.put_u64_le(child);
        } else {
            let is_bucket = matches!(element.target, Target::Bucket(_));
            let flags = if is_bucket { BUCKET } else { 0 };
            for field in [flags, offset, narrow(key)?, narrow(value)?] {
                page.put_u32_le(field);
            }
        }
        key_at += key + value;
    }
    for element in elements {
        page.put_slice(&element.key);
        page.put_slice(element.value());
    }
    page.resize(bytes.next_multiple_of(page_bytes), 0);
    Ok(())
}
