//! The two meta pages at the start of a file. The valid one of the later transaction is current.

use bytes::{Buf as _, BufMut as _};

use crate::error::Error;
use crate::limits::PAGE_SIZES;
use crate::page::{HEADER_BYTES, Header, META};
use crate::source::Source;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The free list is not stored, so bbolt rebuilds it from the unreachable pages.
const NO_FREE_LIST: u64 = u64::MAX;
/// The size of the fields before the checksum.
const FIELDS_BYTES: usize = 56;
const META_BYTES: usize = HEADER_BYTES + FIELDS_BYTES + 8;

/// The number of meta pages, and so the ID of the first other page.
pub(crate) const META_PAGES: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub page_bytes: u32,
    /// The root page of the tree of buckets.
    pub root: u64,
    /// The number of pages, used or free.
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    /// Finds the current meta page.
    pub fn read(source: &dyn Source) -> Result<Self, Error> {
        let first = Self::read_at(source, 0, 0);
        // The page size is unknown if the first page is damaged.
        let sizes = (0..32).map(|power| 1_u32 << power);
        let mut sizes = sizes.filter(|size| match &first {
            Ok(first) => first.page_bytes == *size,
            Err(_) => PAGE_SIZES.contains(size),
        });
        let second = sizes.find_map(|size| {
            let meta = Self::read_at(source, 1, size.into()).ok();
            meta.filter(|meta| meta.page_bytes == size)
        });
        match (first, second) {
            (Ok(first), Some(second)) if first.transaction > second.transaction => Ok(first),
            (_, Some(second)) => Ok(second),
            (first, None) => first,
        }
    }

    fn read_at(source: &dyn Source, id: u64, offset: u64) -> Result<Self, Error> {
        if source.size()? < offset + META_BYTES as u64 {
            return Err(Error::NotBbolt);
        }
        let mut page = [0; META_BYTES];
        source.fill(&mut page, offset)?;
        let (mut fields, mut checksum) = page[HEADER_BYTES..].split_at(FIELDS_BYTES);
        let is_intact = fnv1a(fields) == checksum.get_u64_le();
        if fields.get_u32_le() != MAGIC {
            return Err(Error::NotBbolt);
        }
        if !is_intact {
            return Err(Error::damaged(id, "has a wrong checksum"));
        }
        let version = fields.get_u32_le();
        if version != VERSION {
            return Err(Error::Version(version));
        }
        let page_bytes = fields.get_u32_le();
        if !PAGE_SIZES.contains(&page_bytes) || !page_bytes.is_power_of_two() {
            return Err(Error::damaged(id, "names an invalid page size"));
        }
        let _flags = fields.get_u32_le();
        let [root, _sequence, _free_list, pages, transaction] =
            std::array::from_fn(|_| fields.get_u64_le());
        Ok(Self {
            page_bytes,
            root,
            pages,
            transaction,
        })
    }

    /// Encodes this as the page `id`.
    pub fn encode(&self, id: u64) -> Vec<u8> {
        let mut page = Vec::new();
        let header = Header {
            id,
            flags: META,
            count: 0,
            overflow: 0,
        };
        header.encode(&mut page);
        for field in [MAGIC, VERSION, self.page_bytes, 0] {
            page.put_u32_le(field);
        }
        for field in [self.root, 0, NO_FREE_LIST, self.pages, self.transaction] {
            page.put_u64_le(field);
        }
        page.put_u64_le(fnv1a(&page[HEADER_BYTES..]));
        page.resize(self.page_bytes as usize, 0);
        page
    }
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
