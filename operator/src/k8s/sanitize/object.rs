//! Brings one object within the limits.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::value::{RawValue, to_raw_value};
use tracing::warn;

use super::scanner::{Scanner, Token, key_before};
use crate::limits::{
    OBJECT_BYTES_MAX, OBJECT_DEPTH_MAX, OBJECT_VALUES_MAX, OBJECT_WARNINGS_REMEMBERED,
};

/// Says which field was left out of an object, and why. It exists only in the operator's copy.
pub const ANNOTATION_OMITTED: &str = "operator.standby.dev/omitted";

/// Kubernetes' names for times end in one of these.
const TIME_KEY_ENDINGS: [&str; 6] = ["time", "Time", "Timestamp", "At", "Added", "since"];
/// The substitutes for times that are out of range. Arithmetic on them does not overflow.
const EARLIEST_TIME: &str = "0001-01-01T00:00:00Z";
const LATEST_TIME: &str = "9000-01-01T00:00:00Z";
/// The top-level field that is never left out. A Secret's `data` is flat, and the API server limits
/// it to 1 MiB.
const EXEMPT_FIELD: &str = "data";
/// The name of the section that holds the fields outside `metadata`, `spec` and `status`.
const TOP_LEVEL: &str = "";

/// The fields of a JSON object, with their values unparsed.
type Fields = BTreeMap<String, Box<RawValue>>;

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: usize,
    values: usize,
    depth: usize,
}

impl Size {
    fn of(json: &[u8]) -> Self {
        let mut scanner = Scanner::default();
        let mut values = 1;
        let mut depth = 0;
        for &byte in json {
            values += usize::from(matches!(scanner.next(byte), Token::Open | Token::Comma));
            depth = depth.max(scanner.depth);
        }
        let bytes = json.len();
        Self {
            bytes,
            values,
            depth,
        }
    }

    /// The limit that this exceeds, as a phrase that follows the name of a field.
    fn excess(self) -> Option<String> {
        if self.depth > OBJECT_DEPTH_MAX {
            Some(format!(
                "is nested more than {OBJECT_DEPTH_MAX} levels deep"
            ))
        } else if self.values > OBJECT_VALUES_MAX {
            Some(format!(
                "brings the object to more than {OBJECT_VALUES_MAX} values"
            ))
        } else if self.bytes > OBJECT_BYTES_MAX {
            Some(format!(
                "brings the object to more than {} KiB",
                OBJECT_BYTES_MAX >> 10
            ))
        } else {
            None
        }
    }

    /// Orders fields by how much of a limit they use.
    fn weight(self) -> usize {
        if self.depth > OBJECT_DEPTH_MAX {
            return usize::MAX;
        }
        self.bytes
            .max(self.values * (OBJECT_BYTES_MAX / OBJECT_VALUES_MAX))
    }
}

/// Replaces the times that are out of range, and leaves out the fields that exceed the limits.
/// Malformed JSON keeps all its fields, so that its parser reports the error.
pub(super) fn sanitize(mut json: Vec<u8>) -> Vec<u8> {
    if let Some((replaced, time)) = replace_times(&json) {
        json = replaced;
        warn_once(&json, &format!("the time {time} is out of range"));
    }
    if Size::of(&json).excess().is_none() {
        return json;
    }
    let Ok((reduced, omitted)) = omit_fields(&json) else {
        return json;
    };
    if let Some(problem) = omitted {
        warn_once(&reduced, &problem);
    }
    reduced
}

/// Replaces the times that Go can format and `jiff` cannot parse, such as the last day of 9999. Also
/// returns the first of them, or `None` if there is none.
fn replace_times(json: &[u8]) -> Option<(Vec<u8>, String)> {
    let mut scanner = Scanner::default();
    let mut string_start = 0;
    let mut replaced = Vec::new();
    let mut copied_until = 0;
    let mut first = None;
    for (at, &byte) in json.iter().enumerate() {
        match scanner.next(byte) {
            Token::StringStart => string_start = at + 1,
            Token::StringEnd
                if is_unparsable_time(&json[..string_start - 1], &json[string_start..at]) =>
            {
                let time = &json[string_start..at];
                let substitute = if time[0] == b'-' {
                    EARLIEST_TIME
                } else {
                    LATEST_TIME
                };
                replaced.extend_from_slice(&json[copied_until..string_start]);
                replaced.extend_from_slice(substitute.as_bytes());
                copied_until = at;
                first.get_or_insert_with(|| String::from_utf8_lossy(time).into_owned());
            }
            _ => {}
        }
    }
    let first = first?;
    replaced.extend_from_slice(&json[copied_until..]);
    Some((replaced, first))
}

/// Whether the string `value` is a time that `jiff` cannot parse. `before` is the text that precedes
/// it, which must end with the key of a time.
fn is_unparsable_time(before: &[u8], value: &[u8]) -> bool {
    let is_time_byte = |byte: &u8| byte.is_ascii_digit() || b"-:.TZ".contains(byte);
    let looks_like_time =
        value.ends_with(b"Z") && (20..=32).contains(&value.len()) && value.iter().all(is_time_byte);
    looks_like_time
        && TIME_KEY_ENDINGS
            .iter()
            .any(|ending| key_before(before).is_some_and(|key| key.ends_with(ending.as_bytes())))
        && str::from_utf8(value).is_ok_and(|time| time.parse::<Timestamp>().is_err())
}

/// Leaves out `managedFields`, and then the heaviest fields of `metadata`, `spec` and `status` until the
/// rest is within the limits. Also returns why the heaviest of those fields was left out.
fn omit_fields(json: &[u8]) -> serde_json::Result<(Vec<u8>, Option<String>)> {
    let mut others: Fields = serde_json::from_slice(json)?;
    let mut sections = BTreeMap::new();
    for name in ["metadata", "spec", "status"] {
        let fields = others
            .get(name)
            .and_then(|raw| serde_json::from_str::<Fields>(raw.get()).ok());
        if let Some(fields) = fields {
            others.remove(name);
            sections.insert(name, fields);
        }
    }
    // Managed fields repeat the structure of the object, and nothing needs them in one of this size.
    sections
        .entry("metadata")
        .or_default()
        .remove("managedFields");
    sections.insert(TOP_LEVEL, others);

    let mut fields = Vec::new();
    for (&section, members) in &sections {
        let counted = members
            .iter()
            .filter(|(name, _)| (section, name.as_str()) != (TOP_LEVEL, EXEMPT_FIELD));
        fields.extend(
            counted.map(|(name, raw)| (Size::of(raw.get().as_bytes()), section, name.clone())),
        );
    }
    fields.sort_by_key(|(size, ..)| size.weight());
    let mut kept = Size::default();
    let mut omitted = None;
    for (size, section, name) in fields {
        let with_field = Size {
            bytes: kept.bytes + size.bytes,
            values: kept.values + size.values,
            depth: size.depth,
        };
        if let Some(excess) = with_field.excess() {
            // The fields are sorted by weight, so the heaviest one ends up in the message.
            let path = match section {
                TOP_LEVEL => name.clone(),
                _ => format!("{section}.{name}"),
            };
            omitted = Some(format!("{path} {excess}"));
            sections.entry(section).or_default().remove(&name);
        } else {
            kept = with_field;
        }
    }

    if let Some(problem) = &omitted {
        annotate(sections.entry("metadata").or_default(), problem)?;
    }
    let mut object = sections.remove(TOP_LEVEL).unwrap_or_default();
    for (name, members) in sections {
        object.insert(name.to_owned(), to_raw_value(&members)?);
    }
    Ok((serde_json::to_vec(&object)?, omitted))
}

fn annotate(metadata: &mut Fields, problem: &str) -> serde_json::Result<()> {
    let stored = metadata
        .get("annotations")
        .map(|raw| serde_json::from_str(raw.get()));
    let mut annotations: Fields = stored.and_then(Result::ok).unwrap_or_default();
    annotations.insert(ANNOTATION_OMITTED.to_owned(), to_raw_value(problem)?);
    metadata.insert("annotations".to_owned(), to_raw_value(&annotations)?);
    Ok(())
}

/// Logs a problem of an object, but not again for each of its updates.
fn warn_once(json: &[u8], problem: &str) {
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Named {
        kind: Option<String>,
        metadata: Name,
    }
    #[derive(Default, Hash, serde::Deserialize)]
    #[serde(default)]
    struct Name {
        namespace: Option<String>,
        name: Option<String>,
    }
    static LOGGED: LazyLock<Mutex<HashSet<u64>>> = LazyLock::new(Mutex::default);

    let Named { kind, metadata } = serde_json::from_slice(json).unwrap_or_default();
    let mut hasher = DefaultHasher::new();
    (&metadata, problem).hash(&mut hasher);
    let mut logged = LOGGED.lock();
    if logged.len() >= OBJECT_WARNINGS_REMEMBERED {
        logged.clear();
    }
    if logged.insert(hasher.finish()) {
        let Name { namespace, name } = metadata;
        warn!(
            kind,
            namespace, name, problem, "an object cannot be read as it is stored"
        );
    }
}
