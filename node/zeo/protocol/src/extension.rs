//! Transaction extensions: dictionaries of application data, stored as pickles as in `Data.fs`.

use bytes::{Bytes, BytesMut};

use crate::limits::{ELEMENTS_MAX, EXTENSION_BYTES_MAX, EXTENSION_DEPTH_MAX};
use crate::pickle::{Loader, Op, Ops};
use crate::value::lookup;
use crate::{DecodeError, Encoding, ExtensionError, Object, Value};

/// The modules whose objects the stock server accepts in a message.
const MODULES: [&str; 5] = [
    "builtins",
    "__builtin__",
    "copy_reg",
    "zodbpickle",
    "ZopeUndo.Prefix",
];

/// The stored form of the extension that `tpc_begin` received.
///
/// Objects of other modules are refused, as by the stock server: clients would not unpickle the
/// `history` and `undoInfo` replies that contain them.
pub fn from_value(value: &Value) -> Result<Bytes, ExtensionError> {
    let stored = to_pickle(value)?;
    if value.as_dict().is_some() {
        parse(&stored)?;
        let mut ops = Ops::new(&stored);
        while let Ok(op) = ops.read() {
            if let Op::Global(module, name) = op
                && !MODULES.iter().any(|allowed| allowed.as_bytes() == module)
            {
                let class = format!("{}.{}", module.escape_ascii(), name.escape_ascii());
                return Err(ExtensionError::Class(class));
            }
        }
    }
    Ok(stored)
}

/// The stored form of an extension with any values. An empty extension has no bytes.
///
/// As in ZODB, bytes are taken to be a pickle already and are kept as they are.
pub fn to_pickle(value: &Value) -> Result<Bytes, ExtensionError> {
    let stored = match value {
        Value::None => return Ok(Bytes::new()),
        Value::Dict(items) if items.is_empty() => return Ok(Bytes::new()),
        Value::Bytes(pickle) => pickle.clone(),
        Value::Dict(_) => {
            let mut pickle = BytesMut::new();
            Encoding::Pickle.dump(&mut pickle, value);
            pickle.freeze()
        }
        other => return Err(ExtensionError::Type(other.type_name())),
    };
    if stored.len() > EXTENSION_BYTES_MAX {
        return Err(ExtensionError::TooLarge(stored.len()));
    }
    // The copy releases the message's buffer.
    Ok(Bytes::copy_from_slice(&stored))
}

/// The items of a stored extension, or why it is unreadable.
pub fn parse(stored: &Bytes) -> Result<Vec<(Value, Value)>, DecodeError> {
    if stored.is_empty() {
        return Ok(Vec::new());
    }
    match Loader::new(ELEMENTS_MAX, EXTENSION_DEPTH_MAX).load(stored)? {
        Value::Dict(items) => Ok(items),
        _ => Err(DecodeError::Malformed("the extension is not a dict")),
    }
}

/// The items of a stored extension. As in FileStorage's undo log, an unreadable one has none.
pub fn items(stored: &Bytes) -> Vec<(Value, Value)> {
    parse(stored).unwrap_or_default()
}

/// An entry of `history`, in which `fields` replace extension items of the same name.
pub fn history_entry(fields: Vec<(Value, Value)>, stored: &Bytes) -> Value {
    merge(items(stored), fields)
}

/// An entry of `undoLog` or `undoInfo`, in which extension items replace `fields` of the same name.
pub fn undo_entry(fields: Vec<(Value, Value)>, stored: &Bytes) -> Value {
    merge(fields, items(stored))
}

fn merge(mut base: Vec<(Value, Value)>, update: Vec<(Value, Value)>) -> Value {
    base.retain(|(key, _)| lookup(&update, key).is_none());
    base.extend(update);
    Value::Dict(base)
}

/// Whether `entry` passes the filter of `undoInfo`: it has every item of `spec`, if that is a
/// dictionary. A missing item counts as `None`.
pub fn matches(spec: &Value, entry: &Value) -> bool {
    let entry = entry.as_dict().unwrap_or_default();
    spec.as_dict()
        .unwrap_or_default()
        .iter()
        .all(|(key, wanted)| {
            let found = lookup(entry, key).unwrap_or(&Value::None);
            match wanted {
                Value::Object(object)
                    if object.class() == Some((b"ZopeUndo.Prefix", b"Prefix")) =>
                {
                    found
                        .as_bytes()
                        .is_some_and(|path| has_prefix(path, object))
                }
                _ => wanted.equals(found),
            }
        })
}

/// Compares path elements. Zope's user names are a path, a space and the login, which is ignored.
fn has_prefix(path: &[u8], prefix: &Object) -> bool {
    let last_element = path.iter().rposition(|&b| b == b'/').unwrap_or(0);
    let login = path
        .iter()
        .rposition(|&b| b == b' ')
        .filter(|&at| at >= last_element);
    let mut elements = path[..login.unwrap_or(path.len())].split(|&b| b == b'/');
    prefix
        .attribute("path")
        .and_then(Value::as_slice)
        .is_some_and(|wanted| {
            wanted.iter().all(|wanted| {
                wanted
                    .as_bytes()
                    .zip(elements.next())
                    .is_some_and(|(wanted, found)| wanted == found)
            })
        })
}
