//! The text of `rewind`.

use jiff::Timestamp;
use standby_api::Interface;
use standby_rewind::report::Row;

use super::Render;
use super::diagnosis::{bytes, sections, table_if_any, warnings};
use super::table::{NONE, or_none, pairs};
use crate::rewind::RewindDocument;
use crate::text::one_line;

/// The line that says how many of `total` rows a table leaves out, or nothing if it shows all.
fn omitted_rows(shown: usize, total: u64) -> String {
    match total.saturating_sub(shown as u64) {
        0 => String::new(),
        more => format!("and {more} more; --limit shows up to 1000\n"),
    }
}

/// Renders `rows`, which are the first of `total` changed or skipped keys or objects.
fn change_table(action_title: &str, name_title: &str, rows: &[Row], total: u64) -> String {
    let size = |size: Option<u64>| size.map_or(NONE.to_owned(), bytes);
    let cells = rows.iter().map(|row| {
        let action = format!("{:?}", row.action).to_lowercase();
        vec![
            action,
            row.name.clone(),
            size(row.bytes_before),
            size(row.bytes_after),
        ]
    });
    let header = [action_title, name_title, "BEFORE", "AFTER"];
    table_if_any(&header, cells) + &omitted_rows(rows.len(), total)
}

impl RewindDocument {
    fn summary(&self, is_zeo: bool) -> String {
        let report = &self.report;
        let counts = self.report.counts;
        let unit = if is_zeo { "transaction" } else { "revision" };
        let target = match (&report.target, &self.from) {
            (Some(target), Some(copy)) => format!("{copy} at {unit} {target}"),
            (Some(target), None) => format!("{unit} {target}"),
            (None, _) => or_none(self.file.as_deref()),
        };
        let target = target + &self.time.map_or_default(|time| format!(", as of {time}"));
        let (title, remove) = if is_zeo {
            ("Objects", "unlink")
        } else {
            ("Keys", "delete")
        };
        let changes = format!(
            "{} to create, {} to update, {} to {remove} ({} to write)",
            counts.create,
            counts.update,
            counts.delete,
            bytes(report.bytes)
        );
        let cluster = format!("{} at {unit} {}", self.header.full_name(), report.before);
        let mut rows = vec![("Cluster", cluster), ("Target", target), (title, changes)];
        if !report.skipped.is_empty() {
            let skipped = format!(
                "{} leased, {} changed by other clients",
                counts.leased, counts.conflict
            );
            rows.push(("Skipped", skipped));
        }
        pairs(rows)
    }

    fn conclusion(&self) -> String {
        match (&self.undo, &self.report.after, &self.apply) {
            (Some(undo), Some(after), _) => {
                format!(
                    "Written; the cluster is at {after}. To undo it:\n  {}\n",
                    one_line(undo)
                )
            }
            (.., Some(apply)) => {
                format!("Nothing was written. To write it:\n  {}\n", one_line(apply))
            }
            _ => "There is nothing to write.\n".to_owned(),
        }
    }
}

impl Render for RewindDocument {
    fn render(&self, _: Timestamp) -> String {
        let report = &self.report;
        let counts = self.report.counts;
        let is_zeo = self.interface == Interface::Zeo;
        let transactions = report.transactions.iter().map(|transaction| {
            vec![
                transaction.tid.clone(),
                transaction.time.clone(),
                or_none(Some(&transaction.user)),
                or_none(Some(&transaction.description)),
            ]
        });
        let header = ["LATER TRANSACTION", "TIME", "USER", "DESCRIPTION"];
        let transactions = table_if_any(&header, transactions)
            + &omitted_rows(report.transactions.len(), report.transaction_count);
        let changes = if is_zeo {
            let written = counts.create + counts.update;
            change_table("ACTION", "OBJECT", &report.changes, written)
        } else {
            change_table("ACTION", "KEY", &report.changes, report.changed())
        };
        let skipped = counts.leased + counts.conflict;
        sections([
            self.summary(is_zeo),
            transactions,
            changes,
            change_table("SKIPPED", "KEY", &report.skipped, skipped),
            warnings(report.warnings.iter().cloned()) + &self.conclusion(),
        ])
    }
}
