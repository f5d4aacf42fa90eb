//! Renders a report's summary for the terminal, and its manifest.

use jiff::Timestamp;

use super::Render;
use crate::document::{Omission, ReportDocument};

/// The summary printed after the archive is written.
impl Render for ReportDocument {
    fn render(&self, _: Timestamp) -> String {
        let bytes: usize = self.files.iter().map(|file| file.bytes).sum();
        format!(
            "{}: wrote {} with {} files ({} KiB uncompressed)\nOmitted:\n{}Review the archive before \
             sharing it; MANIFEST.txt lists its contents.\n",
            self.header.full_name(),
            self.archive.as_deref().unwrap_or("nothing"),
            self.files.len(),
            bytes.div_ceil(1024),
            left_out(&self.left_out),
        )
    }
}

/// The content of `MANIFEST.txt`.
#[must_use]
pub fn manifest(document: &ReportDocument) -> String {
    let files = document
        .files
        .iter()
        .map(|file| format!("  {}: {}\n", file.file, file.what))
        .collect::<Vec<_>>()
        .concat();
    format!(
        "Report on {}, collected {} by kubectl-standby {}\n\nContents:\n{files}\nOmitted:\n{}",
        document.header.full_name(),
        document.time,
        document.plugin_version,
        left_out(&document.left_out),
    )
}

fn left_out(omitted: &[Omission]) -> String {
    omitted
        .iter()
        .map(|omitted| format!("  {}: {}\n", omitted.what, omitted.why))
        .collect::<Vec<_>>()
        .concat()
}
