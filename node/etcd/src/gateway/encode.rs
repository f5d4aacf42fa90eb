//! Converts a protobuf response to JSON, by the message's descriptor: fields under their `.proto`
//! names, 64-bit integers as strings, bytes in base64.
//!
//! It relies on how the services encode: defaults are left out, and the elements of a list are
//! adjacent. No tree is built, because a range can have millions of keys.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Kind, MessageDescriptor};
use tonic::Status;

/// The usual size of the JSON for a message of `bytes`.
pub(super) const fn estimate(bytes: usize) -> usize {
    bytes + bytes / 2 + 256
}

/// Converts the message in `bytes`, and puts it between two texts.
pub(super) fn to_json(
    message: &MessageDescriptor,
    bytes: &[u8],
    before: &str,
    after: &str,
) -> Result<Bytes, Status> {
    let mut out = String::with_capacity(estimate(bytes.len()));
    out.push_str(before);
    write_message(message, bytes, &mut out).ok_or_else(|| {
        let name = message.full_name();
        Status::internal(format!("standby: cannot convert a {name} to JSON"))
    })?;
    out.push_str(after);
    Ok(out.into())
}

fn write_message(message: &MessageDescriptor, mut bytes: &[u8], out: &mut String) -> Option<()> {
    // The number of the previous field, and whether it is a list.
    let mut previous: Option<(u32, bool)> = None;
    out.push('{');
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let integer = decode_varint(&mut bytes).ok()?;
        let content = match wire_type {
            WireType::Varint => &[],
            WireType::LengthDelimited => bytes.split_off(..usize::try_from(integer).ok()?)?,
            _ => return None,
        };
        // The response to a forwarded call may come from a newer build.
        let Some(field) = message.get_field(number) else {
            continue;
        };
        if previous == Some((number, true)) {
            out.push(',');
        } else {
            let separator = match previous {
                None => "",
                Some((_, false)) => ",",
                Some((_, true)) => "],",
            };
            let opening = if field.is_list() { "\":[" } else { "\":" };
            out.extend([separator, "\"", field.name(), opening]);
        }
        previous = Some((number, field.is_list()));
        write_value(&field.kind(), integer, content, out)?;
    }
    let in_list = matches!(previous, Some((_, true)));
    out.push_str(if in_list { "]}" } else { "}" });
    Some(())
}

/// Writes a field's value. A number is in `integer`, and any other kind of value in `content`.
fn write_value(kind: &Kind, integer: u64, content: &[u8], out: &mut String) -> Option<()> {
    let written = match kind {
        Kind::Message(message) => return write_message(message, content, out),
        Kind::Bytes => {
            out.push('"');
            STANDARD.encode_string(content, out);
            out.write_char('"')
        }
        Kind::String => {
            let text = std::str::from_utf8(content).ok()?;
            out.write_str(&serde_json::to_string(text).ok()?)
        }
        Kind::Int64 => write!(out, "\"{}\"", integer.cast_signed()),
        Kind::Uint64 => write!(out, "\"{integer}\""),
        Kind::Uint32 => write!(out, "{integer}"),
        Kind::Bool => write!(out, "{}", integer != 0),
        Kind::Enum(values) => {
            let number = i32::try_from(integer.cast_signed()).ok()?;
            match values.get_value(number) {
                Some(value) => write!(out, "\"{}\"", value.name()),
                None => write!(out, "{number}"),
            }
        }
        _ => return None,
    };
    written.ok()
}
