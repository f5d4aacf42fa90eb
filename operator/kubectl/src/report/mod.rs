//! Redaction and packing of a support bundle. Collection is in `client::report`.

pub mod pack;
pub mod redact;

use crate::document::Omission;

/// A file in a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Path in the archive.
    pub file: String,
    /// Description of the content.
    pub what: String,
    /// The content.
    pub content: String,
}

/// What every report omits.
#[must_use]
pub fn standard_omissions() -> Vec<Omission> {
    let omission = |what: &str, why: &str| Omission {
        what: what.into(),
        why: why.into(),
    };
    vec![
        omission("Secrets", "never read"),
        omission("ConfigMaps", "never read"),
        omission(
            "stored data",
            "never read: no client keys or values are requested",
        ),
        omission(
            "values of environment variables",
            "redacted, except for Standby's own settings (STANDBY_...)",
        ),
        omission(
            "third-party annotations",
            "values redacted; those of Standby and Kubernetes are kept",
        ),
        omission(
            "secret-like fields, private keys, bearer tokens, passwords in URLs",
            "redacted in objects, Events and logs",
        ),
        omission("managedFields", "removed to save space"),
    ]
}
