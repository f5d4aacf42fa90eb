//! The result of reading one frame of a record file.

use bytes::Bytes;

use crate::error::StoreError;

/// A decoded frame, its stored bytes and their location.
pub(crate) struct Framed<T> {
    pub value: T,
    pub frame: Bytes,
    pub file: u32,
    pub offset: u64,
    /// Why the stored frame is unreadable, if it is. This damage has not been reported to the node yet.
    /// `value` and `frame` are then a substitute without data, which must never be taken for the original.
    pub damage: Option<StoreError>,
}

impl<T> Framed<T> {
    pub fn new(value: T, frame: Bytes, file: u32, offset: u64) -> Self {
        Self {
            value,
            frame,
            file,
            offset,
            damage: None,
        }
    }

    /// Stands in for the unreadable frame at `offset` of `file`.
    pub fn substitute(
        value: T,
        encode: fn(&T, &mut Vec<u8>),
        file: u32,
        offset: u64,
        damage: StoreError,
    ) -> Self {
        let mut frame = Vec::new();
        encode(&value, &mut frame);
        let damage = Some(damage);
        Self {
            damage,
            ..Self::new(value, frame.into(), file, offset)
        }
    }
}
