//! Builds a [`Value`] from msgpack.

use bytes::Bytes;
use rmp::Marker;

use crate::input::Input;
use crate::limits::DEPTH_MAX;
use crate::{DecodeError, Value};

/// Decodes the one value that `data` holds.
pub(crate) fn load(data: &Bytes, elements_max: usize) -> Result<Value, DecodeError> {
    let mut reader = Reader {
        data,
        input: Input::new(data),
        elements: 1,
        elements_max,
    };
    let value = reader.value(0)?;
    if reader.input.remaining() > 0 {
        return Err(DecodeError::Malformed(
            "there is data after the msgpack value",
        ));
    }
    Ok(value)
}

/// See `Decoder::peek_record`.
pub(crate) fn peek_record(start: &[u8]) -> Option<([u8; 8], &[u8])> {
    let data = Bytes::copy_from_slice(start);
    let mut reader = Reader {
        data: &data,
        input: Input::new(&data),
        elements: 1,
        elements_max: data.len(),
    };
    // The message and its arguments are both arrays with a header of one byte.
    let mut leading_items = |count| -> Option<Vec<Value>> {
        reader.input.byte().ok()?;
        (0..count).map(|_| reader.value(1).ok()).collect()
    };
    leading_items(3)?;
    let [Value::Bytes(oid) | Value::Str(oid), _serial] = &leading_items(2)?[..] else {
        return None;
    };
    let marker = Marker::from_u8(reader.input.byte().ok()?);
    reader.length(marker).ok()?;
    Some((oid[..].try_into().ok()?, &start[reader.input.offset()..]))
}

struct Reader<'a> {
    data: &'a Bytes,
    input: Input<'a>,
    elements: usize,
    elements_max: usize,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Value, DecodeError> {
        let input = &mut self.input;
        let marker = Marker::from_u8(input.byte()?);
        Ok(match marker {
            Marker::Null => Value::None,
            Marker::True => Value::Bool(true),
            Marker::False => Value::Bool(false),
            Marker::FixPos(value) => Value::Int(value.into()),
            Marker::FixNeg(value) => Value::Int(value.into()),
            Marker::U8 => Value::Int(input.byte()?.into()),
            Marker::U16 => Value::Int(u16::from_be_bytes(input.array()?).into()),
            Marker::U32 => u32::from_be_bytes(input.array()?).into(),
            Marker::U64 => u64::from_be_bytes(input.array()?).into(),
            Marker::I8 => Value::Int(i8::from_be_bytes(input.array()?).into()),
            Marker::I16 => Value::Int(i16::from_be_bytes(input.array()?).into()),
            Marker::I32 => i32::from_be_bytes(input.array()?).into(),
            Marker::I64 => i64::from_be_bytes(input.array()?).into(),
            Marker::F32 => Value::Float(f32::from_be_bytes(input.array()?).into()),
            Marker::F64 => f64::from_be_bytes(input.array()?).into(),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                Value::Str(self.bytes(marker)?)
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => Value::Bytes(self.bytes(marker)?),
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                Value::Tuple(self.items(marker, 1, depth, |reader| reader.value(depth + 1))?)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                Value::Dict(self.items(marker, 2, depth, |reader| {
                    Ok((reader.value(depth + 1)?, reader.value(depth + 1)?))
                })?)
            }
            _ => {
                return Err(DecodeError::Malformed(
                    "msgpack extension types are not supported",
                ));
            }
        })
    }

    fn length(&mut self, marker: Marker) -> Result<usize, DecodeError> {
        Ok(match marker {
            Marker::FixStr(len) | Marker::FixArray(len) | Marker::FixMap(len) => len.into(),
            Marker::Str8 | Marker::Bin8 => self.input.byte()?.into(),
            Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => {
                u16::from_be_bytes(self.input.array()?).into()
            }
            _ => u32::from_be_bytes(self.input.array()?) as usize,
        })
    }

    fn bytes(&mut self, marker: Marker) -> Result<Bytes, DecodeError> {
        let len = self.length(marker)?;
        Ok(self.data.slice_ref(self.input.take(len)?))
    }

    /// Reads a container whose items have `width` values each. Limits are checked before allocating.
    fn items<T>(
        &mut self,
        marker: Marker,
        width: usize,
        depth: usize,
        item: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let len = self.length(marker)?;
        self.elements = self.elements.saturating_add(len.saturating_mul(width));
        if depth >= DEPTH_MAX {
            return Err(DecodeError::TooDeep(DEPTH_MAX));
        } else if self.elements > self.elements_max {
            return Err(DecodeError::TooManyElements(self.elements_max));
        } else if self.elements > self.data.len() {
            return Err(DecodeError::Truncated);
        }
        let mut items = Vec::with_capacity(len);
        for _ in 0..len {
            items.push(item(self)?);
        }
        Ok(items)
    }
}
