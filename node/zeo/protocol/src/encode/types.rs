//! The Python forms of Rust types.

use bytes::Bytes;

use super::{Encode, Encoder};
use crate::{Oid, Tid, Value};

/// A dictionary with string keys that is encoded without being built.
#[derive(Clone, Copy)]
pub struct Dict<'a>(pub &'a [(&'a str, &'a dyn Encode)]);

macro_rules! encode {
    ($($type:ty: |$this:ident, $encoder:ident| $body:expr;)*) => {$(
        impl Encode for $type {
            fn encode(&self, $encoder: &mut Encoder<'_>) {
                let $this = self;
                $body;
            }
        }
    )*};
}

encode! {
    Value: |this, encoder| encoder.value(this);
    bool: |this, encoder| encoder.bool(*this);
    i32: |this, encoder| encoder.int((*this).into());
    i64: |this, encoder| encoder.int(*this);
    u32: |this, encoder| encoder.int((*this).into());
    u64: |this, encoder| encoder.value(&(*this).into());
    usize: |this, encoder| encoder.value(&(*this).into());
    f64: |this, encoder| encoder.float(*this);
    str: |this, encoder| encoder.str(this.as_bytes());
    String: |this, encoder| encoder.str(this.as_bytes());
    [u8]: |this, encoder| encoder.bytes(this);
    Vec<u8>: |this, encoder| encoder.bytes(this);
    Bytes: |this, encoder| encoder.bytes(this);
    Oid: |this, encoder| encoder.bytes(&this.to_bytes());
    Tid: |this, encoder| encoder.bytes(&this.to_bytes());
    (): |_this, encoder| encoder.tuple(0, |_| {});
    Dict<'_>: |this, encoder| encoder.dict(this.0.len(), |encoder| {
        for (key, value) in this.0 {
            key.encode(encoder);
            value.encode(encoder);
        }
    });
}

impl<T: Encode + ?Sized> Encode for &T {
    fn encode(&self, encoder: &mut Encoder<'_>) {
        (**self).encode(encoder);
    }
}

impl<T: Encode> Encode for Option<T> {
    fn encode(&self, encoder: &mut Encoder<'_>) {
        match self {
            Some(value) => value.encode(encoder),
            None => encoder.none(),
        }
    }
}

impl<T: Encode> Encode for [T] {
    fn encode(&self, encoder: &mut Encoder<'_>) {
        encoder.list(self.len(), |encoder| encoder.each(self));
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self, encoder: &mut Encoder<'_>) {
        self[..].encode(encoder);
    }
}

macro_rules! tuples {
    ($($len:literal: $($type:ident $index:tt),+;)*) => {$(
        impl<$($type: Encode),+> Encode for ($($type,)+) {
            fn encode(&self, encoder: &mut Encoder<'_>) {
                encoder.tuple($len, |encoder| {
                    $(self.$index.encode(encoder);)+
                });
            }
        }
    )*};
}

tuples! {
    1: A 0;
    2: A 0, B 1;
    3: A 0, B 1, C 2;
    4: A 0, B 1, C 2, D 3;
    5: A 0, B 1, C 2, D 3, E 4;
    6: A 0, B 1, C 2, D 3, E 4, F 5;
}
