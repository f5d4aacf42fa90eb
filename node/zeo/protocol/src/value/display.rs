//! A shortened, single-line form of Python's `repr`, for logs and error messages.

use std::fmt::{self, Display, Formatter};

use super::Value;
use crate::limits::DISPLAY_ITEMS_MAX;

impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut items_left = DISPLAY_ITEMS_MAX;
        write_value(f, self, &mut items_left)
    }
}

fn write_value(f: &mut Formatter<'_>, value: &Value, left: &mut usize) -> fmt::Result {
    match value {
        Value::None => f.write_str("None"),
        Value::Bool(value) => f.write_str(if *value { "True" } else { "False" }),
        Value::Int(value) => write!(f, "{value}"),
        Value::BigInt(bytes) => {
            let mut word = [if bytes.last() >= Some(&0x80) { 0xff } else { 0 }; 16];
            let Some(low) = word.get_mut(..bytes.len()) else {
                return write!(f, "<int of {} bytes>", bytes.len());
            };
            low.copy_from_slice(bytes);
            write!(f, "{}", i128::from_le_bytes(word))
        }
        Value::Float(value) => write!(f, "{value:?}"),
        Value::Bytes(bytes) => {
            let (head, more) = shorten(bytes);
            write!(f, "b'{}{more}'", head.escape_ascii())
        }
        Value::Str(bytes) => {
            let (head, more) = shorten(bytes);
            write!(
                f,
                "'{}{more}'",
                String::from_utf8_lossy(head).escape_debug()
            )
        }
        Value::Tuple(items) => {
            let close = if items.len() == 1 { ",)" } else { ")" };
            write_items(f, ["(", close], items, left, write_value)
        }
        Value::List(items) => write_items(f, ["[", "]"], items, left, write_value),
        Value::Dict(items) => write_items(f, ["{", "}"], items, left, |f, (key, value), left| {
            write_value(f, key, left)?;
            f.write_str(": ")?;
            write_value(f, value, left)
        }),
        Value::Object(object) => match object.class() {
            Some((module, name)) => {
                let [module, name] = [module, name].map(|part| shorten(part).0.escape_ascii());
                write!(f, "<{module}.{name}>")
            }
            None => f.write_str("<object>"),
        },
    }
}

fn shorten(bytes: &[u8]) -> (&[u8], &'static str) {
    if bytes.len() > DISPLAY_ITEMS_MAX {
        (&bytes[..DISPLAY_ITEMS_MAX], "...")
    } else {
        (bytes, "")
    }
}

fn write_items<T>(
    f: &mut Formatter<'_>,
    [open, close]: [&str; 2],
    items: &[T],
    left: &mut usize,
    write_item: fn(&mut Formatter<'_>, &T, &mut usize) -> fmt::Result,
) -> fmt::Result {
    f.write_str(open)?;
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_str(", ")?;
        }
        if *left == 0 {
            f.write_str("...")?;
            break;
        }
        *left -= 1;
        write_item(f, item, left)?;
    }
    f.write_str(close)
}
