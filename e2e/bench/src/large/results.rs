//! The figures of `bench large`, and their table.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Part, StoreName, name_of};
use crate::rounded;

pub(super) type Figures = BTreeMap<String, f64>;

pub(super) fn figures<'a>(named: impl IntoIterator<Item = (&'a str, f64)>) -> Figures {
    let round = |(name, value): (&str, f64)| (name.to_owned(), rounded(value));
    named.into_iter().map(round).collect()
}

/// The figures of one store at one size.
#[derive(Serialize)]
pub(super) struct Run {
    store: StoreName,
    gib: f64,
    pub parts: BTreeMap<Part, Figures>,
}

impl Run {
    pub const fn new(store: StoreName, gib: f64) -> Self {
        Self {
            store,
            gib,
            parts: BTreeMap::new(),
        }
    }

    pub fn title(&self) -> String {
        format!("{}, {} GiB", name_of(&self.store), self.gib)
    }
}

#[derive(Default, Serialize)]
pub(super) struct Results {
    pub runs: Vec<Run>,
    pub errors: Vec<String>,
}

impl Results {
    /// A row for each figure, and a column for each run.
    pub fn table(&self) -> String {
        let line = |label: &str, cell: &dyn Fn(&Run) -> String| {
            let cells = self.runs.iter().map(|run| format!("{:>18}", cell(run)));
            format!("{label:<36}{}", cells.collect::<Vec<_>>().join(" "))
        };
        let parts = self.runs.iter().flat_map(|run| &run.parts);
        let rows: BTreeSet<_> = parts
            .flat_map(|(part, figures)| figures.keys().map(move |name| (part, name)))
            .collect();
        let mut lines = vec![line("", &Run::title)];
        lines.extend(rows.into_iter().map(|(part, name)| {
            line(&format!("{} {name}", name_of(part)), &|run| {
                let value = run.parts.get(part).and_then(|figures| figures.get(name));
                value.map_or_else(|| "-".to_owned(), f64::to_string)
            })
        }));
        lines.join("\n")
    }
}
