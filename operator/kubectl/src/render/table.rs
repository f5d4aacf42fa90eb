//! Borderless tables in kubectl's style, and key-value lists.

use comfy_table::{ContentArrangement, Table, presets};

use crate::text::one_line;

/// Spaces between columns.
const GAP: u16 = 2;

/// Placeholder for a missing value.
pub(super) const NONE: &str = "-";

/// Renders a table. Every row must have as many cells as the header.
pub(super) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = borderless();
    table.set_header(header.to_vec());
    for row in rows {
        assert_eq!(
            row.len(),
            header.len(),
            "every row has a cell for each column"
        );
        table.add_row(row.iter().map(|text| one_line(text)));
    }
    finish(&mut table)
}

/// Renders a table, unless it has no rows.
pub(super) fn section(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Option<String> {
    let mut rows = rows.peekable();
    rows.peek().is_some().then(|| table(header, rows))
}

/// Renders aligned key-value pairs.
pub(super) fn pairs(rows: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let mut table = borderless();
    for (name, text) in rows {
        table.add_row([name.to_owned(), one_line(&text)]);
    }
    finish(&mut table)
}

/// Returns the text, or [`NONE`] if it is missing or empty.
pub(super) fn or_none(text: Option<&str>) -> String {
    text.filter(|text| !text.is_empty())
        .unwrap_or(NONE)
        .to_owned()
}

pub(super) fn yes_no(yes: bool) -> String {
    if yes { "yes" } else { "no" }.to_owned()
}

fn borderless() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table
}

fn finish(table: &mut Table) -> String {
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    table
        .to_string()
        .lines()
        .flat_map(|line| [line.trim_end(), "\n"])
        .collect()
}
