//! Bounds-checked decoding of the store's binary formats. All integers are big-endian.

use bytes::{Buf, BufMut, Bytes};
use standby_zeo_protocol::{Oid, Tid};

use crate::error::{Result, StoreError};

/// Reads fields from the front of a buffer.
pub(crate) struct Decoder {
    rest: Bytes,
    /// The name of the format, for errors.
    what: &'static str,
}

impl Decoder {
    pub fn new(bytes: Bytes, what: &'static str) -> Self {
        Self { rest: bytes, what }
    }

    pub fn error(&self, problem: &str) -> StoreError {
        StoreError::damaged(format!("{}: {problem}", self.what))
    }

    /// Reads a version byte and checks that it is `known`.
    pub fn version(&mut self, known: u8) -> Result<()> {
        match self.u8()? {
            found if found == known => Ok(()),
            found if found > known => Err(StoreError::Newer { found, known }),
            _ => Err(self.error("invalid version")),
        }
    }

    pub fn u8(&mut self) -> Result<u8> {
        self.rest.try_get_u8().map_err(|_| self.error("truncated"))
    }

    pub fn u32(&mut self) -> Result<u32> {
        self.rest.try_get_u32().map_err(|_| self.error("truncated"))
    }

    pub fn u64(&mut self) -> Result<u64> {
        self.rest.try_get_u64().map_err(|_| self.error("truncated"))
    }

    pub fn oid(&mut self) -> Result<Oid> {
        self.u64().map(Oid)
    }

    pub fn tid(&mut self) -> Result<Tid> {
        self.u64().map(Tid)
    }

    pub fn flag(&mut self) -> Result<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.error("invalid flag")),
        }
    }

    pub fn take(&mut self, len: u32) -> Result<Bytes> {
        if self.rest.len() < len as usize {
            return Err(self.error("truncated"));
        }
        Ok(self.rest.split_to(len as usize))
    }

    /// Reads a value written by [`put_option`].
    pub fn option<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        self.flag()?.then(|| read(self)).transpose()
    }

    /// Reads values written by [`put_list`].
    pub fn list<T, C: FromIterator<T>>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<C> {
        (0..self.u32()?).map(|_| read(self)).collect()
    }

    pub fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    /// Returns `value` if nothing is left.
    pub fn finish<T>(&self, value: T) -> Result<T> {
        if self.rest.is_empty() {
            Ok(value)
        } else {
            Err(self.error("trailing bytes"))
        }
    }
}

/// A length or count as stored.
///
/// # Panics
/// If it does not fit, which the server's limits rule out.
pub(crate) fn stored_len(len: usize) -> u32 {
    u32::try_from(len).expect("the server limits sizes to less than 4 GiB")
}

pub(crate) fn put_option<T>(
    out: &mut Vec<u8>,
    value: Option<T>,
    write: impl FnOnce(T, &mut Vec<u8>),
) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        write(value, out);
    }
}

pub(crate) fn put_list<T>(
    out: &mut Vec<u8>,
    values: impl ExactSizeIterator<Item = T>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    out.put_u32(stored_len(values.len()));
    for value in values {
        write(value, out);
    }
}
