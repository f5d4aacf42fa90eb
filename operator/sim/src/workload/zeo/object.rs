//! The application's objects and their ZODB records, which the real reference scanner and the real
//! `BTrees.Length` resolution can read.

use std::sync::LazyLock;

use bytes::{Buf, BufMut, Bytes};
use standby_zeo_protocol::Oid;

use crate::rng::Rng;

/// The class pickle and the start of the state pickle.
const ITEM: &[u8] = b"\x80\x03csim\nItem\n.\x80\x03(C\x0d";
const LENGTH: &[u8] = b"\x80\x03cBTrees.Length\nLength\nq\x00.\x80\x03";
/// Upper bound of a record's padding and of a blob.
pub const CONTENT_BYTES_MAX: usize = 600_000;
/// The number of distinct contents of one size.
const OFFSETS: usize = 4_096;

static NOISE: LazyLock<Bytes> = LazyLock::new(|| {
    let mut rng = Rng::new(0);
    let words = (0..(CONTENT_BYTES_MAX + OFFSETS) / 8).map(|_| rng.draw());
    words.flat_map(u64::to_le_bytes).collect()
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Holds references.
    Folder,
    /// The balances of all accounts add up to zero.
    Account,
    /// Each commit adds one. Clients resolve its conflicts.
    Counter,
    /// Each commit adds one. The server resolves its conflicts.
    Length,
    /// Has padding, and may have a blob.
    Document,
}

impl Class {
    const ALL: [Self; 5] = [
        Self::Folder,
        Self::Account,
        Self::Counter,
        Self::Length,
        Self::Document,
    ];
}

/// The state of a persistent object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub class: Class,
    /// A balance, a count, or the choice of a document's content.
    pub value: i32,
    pub references: Vec<Oid>,
    pub padding: usize,
    /// The size of the blob; 0 if there is none.
    pub blob_bytes: usize,
}

impl Object {
    pub fn new(class: Class) -> Self {
        Self {
            class,
            value: 0,
            references: Vec::new(),
            padding: 0,
            blob_bytes: 0,
        }
    }

    /// The same object with `amount` added to its value.
    pub fn plus(&self, amount: i32) -> Self {
        Self {
            value: self.value + amount,
            ..self.clone()
        }
    }

    pub fn blob(&self) -> Option<Bytes> {
        (self.blob_bytes > 0).then(|| self.content(self.blob_bytes))
    }

    fn content(&self, bytes: usize) -> Bytes {
        let offset = self.value.unsigned_abs() as usize % OFFSETS;
        NOISE.slice(offset..offset + bytes)
    }

    pub fn encode(&self) -> Bytes {
        let size = |bytes: usize| u32::try_from(bytes).expect("the value fits");
        let mut record = Vec::new();
        if self.class == Class::Length {
            record.put_slice(LENGTH);
            record.put_u8(b'J');
            record.put_i32_le(self.value);
            record.put_u8(b'.');
            return record.into();
        }
        record.put_slice(ITEM);
        record.put_u8(self.class as u8);
        record.put_i32_le(self.value);
        record.put_u32_le(size(self.padding));
        record.put_u32_le(size(self.blob_bytes));
        for oid in &self.references {
            record.put_slice(b"C\x08");
            record.put_u64(oid.0);
            record.put_u8(b'Q');
        }
        record.put_u8(b'B');
        record.put_u32_le(size(self.padding));
        record.put_slice(&self.content(self.padding));
        record.put_slice(b"t.");
        record.into()
    }

    /// `None` if no client could have written the record.
    pub fn decode(record: &[u8]) -> Option<Self> {
        if let Some(state) = record.strip_prefix(LENGTH) {
            // The server chooses the integer's opcode.
            let value = match *state {
                [b'K', value, b'.'] => value.into(),
                [b'M', a, b, b'.'] => u16::from_le_bytes([a, b]).into(),
                [b'J', a, b, c, d, b'.'] => i32::from_le_bytes([a, b, c, d]),
                _ => return None,
            };
            return Some(Self::new(Class::Length).plus(value));
        }
        let mut rest = record.strip_prefix(ITEM)?;
        let mut object = Self {
            class: *Class::ALL.get(usize::from(rest.try_get_u8().ok()?))?,
            value: rest.try_get_i32_le().ok()?,
            padding: rest.try_get_u32_le().ok()? as usize,
            blob_bytes: rest.try_get_u32_le().ok()? as usize,
            references: Vec::new(),
        };
        while let Some(mut reference) = rest.strip_prefix(b"C\x08") {
            object.references.push(Oid(reference.try_get_u64().ok()?));
            rest = reference.strip_prefix(b"Q")?;
        }
        (object.padding <= CONTENT_BYTES_MAX && object.encode() == record).then_some(object)
    }
}
