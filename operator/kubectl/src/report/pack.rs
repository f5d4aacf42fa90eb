//! Packs a report into a zip archive with a manifest.

use std::io::{Cursor, Write};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipWriter};

use super::Entry;
use crate::document::{Header, Omission, ReportDocument, ReportFile};
use crate::error::Result;
use crate::render;

/// Builds the manifest for `entries`.
#[must_use]
pub fn document(
    header: Header,
    time: Timestamp,
    entries: &[Entry],
    left_out: Vec<Omission>,
) -> ReportDocument {
    ReportDocument {
        header,
        time,
        plugin_version: env!("CARGO_PKG_VERSION"),
        archive: None,
        files: entries
            .iter()
            .map(|entry| ReportFile {
                file: entry.file.clone(),
                what: entry.what.clone(),
                bytes: entry.content.len(),
            })
            .collect(),
        left_out,
    }
}

/// Builds the archive: the manifest as text and JSON, then the entries, all under `directory`.
pub fn archive(directory: &str, document: &ReportDocument, entries: &[Entry]) -> Result<Vec<u8>> {
    let options = SimpleFileOptions::default()
        .compression_method(CompressionMethod::Deflated)
        .last_modified_time(modified(document.time))
        .unix_permissions(0o600);
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let text = render::manifest(document);
    let json = serde_json::to_string_pretty(document)?;
    let manifests = [
        ("MANIFEST.txt", text.as_str()),
        ("manifest.json", json.as_str()),
    ];
    let files = entries
        .iter()
        .map(|entry| (entry.file.as_str(), entry.content.as_str()));
    for (name, content) in manifests.into_iter().chain(files) {
        archive.start_file(format!("{directory}/{name}"), options)?;
        archive.write_all(content.as_bytes())?;
    }
    Ok(archive.finish()?.into_inner())
}

/// Converts to a zip timestamp, which covers 1980 to 2107 and has no time zone; UTC is used.
fn modified(time: Timestamp) -> DateTime {
    DateTime::try_from(TimeZone::UTC.to_datetime(time)).unwrap_or_default()
}
