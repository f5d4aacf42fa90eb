//! The text of `rewind`.

use jiff::Timestamp;
use standby_api::v1alpha1::Interface;
use standby_rewind::report::Row;

use super::Render;
use super::diagnosis::{bytes, sections, table_if_any, warnings};
use super::table::{NONE, one_line, or_none, pairs};
use crate::rewind::RewindDocument;

/// The line after a table that shows only some of `all` rows.
fn rest(shown: usize, all: u64) -> String {
    match all.saturating_sub(shown as u64) {
        0 => String::new(),
        more => format!("and {more} more; --limit shows up to 1000\n"),
    }
}

fn rows(header: [&str; 2], rows: &[Row], all: u64) -> String {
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
    table_if_any(&[header[0], header[1], "BEFORE", "AFTER"], cells) + &rest(rows.len(), all)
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
        let (name, newer) = if is_zeo {
            ("Objects", "unlink")
        } else {
            ("Keys", "delete")
        };
        let changes = format!(
            "{} to create, {} to update, {} to {newer} ({} to write)",
            counts.create,
            counts.update,
            counts.delete,
            bytes(report.bytes)
        );
        let skipped = format!(
            "{} leased, {} changed by other clients",
            counts.leased, counts.conflict
        );
        let skipped = (!report.skipped.is_empty()).then_some(("Skipped", skipped));
        let cluster = format!("{} at {unit} {}", self.header.full_name(), report.before);
        pairs(
            [("Cluster", cluster), ("Target", target), (name, changes)]
                .into_iter()
                .chain(skipped),
        )
    }

    fn conclusion(&self) -> String {
        match (&self.undo, &self.report.after) {
            (Some(undo), Some(after)) => {
                format!(
                    "Written; the cluster is at {after}. To undo it:\n  {}\n",
                    one_line(undo)
                )
            }
            _ if self.dry_run && self.report.changed() > 0 => format!(
                "Nothing was written. To write it, add: --apply --cluster {}\n",
                self.header.full_name()
            ),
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
            let [user, description] =
                [&transaction.user, &transaction.description].map(|text| or_none(Some(text)));
            vec![
                transaction.tid.clone(),
                transaction.time.clone(),
                user,
                description,
            ]
        });
        let changes = if is_zeo {
            rows(
                ["ACTION", "OBJECT"],
                &report.changes,
                counts.create + counts.update,
            )
        } else {
            rows(["ACTION", "KEY"], &report.changes, report.changed())
        };
        sections([
            self.summary(is_zeo),
            table_if_any(
                &["LATER TRANSACTION", "TIME", "USER", "DESCRIPTION"],
                transactions,
            ) + &rest(report.transactions.len(), report.transaction_count),
            changes,
            rows(
                ["SKIPPED", "KEY"],
                &report.skipped,
                counts.leased + counts.conflict,
            ),
            warnings(report.warnings.iter().cloned()) + &self.conclusion(),
        ])
    }
}
