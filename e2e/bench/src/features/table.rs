//! Turns measurements into rows, worst first.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::{Side, Size};

/// The most that CPU time may grow for ten times the work.
const GROWTH_MAX: f64 = 15.0;

#[derive(Default)]
pub struct Table(BTreeMap<String, Measured>);

#[derive(Default)]
struct Measured {
    work: String,
    /// By side, then by size.
    ms: [[Option<f64>; 2]; 2],
    error: Option<String>,
}

/// One feature. The times are those at the large size.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    pub name: String,
    work: String,
    ours_ms: Option<f64>,
    rival_ms: Option<f64>,
    /// The rival's CPU time over ours.
    ratio: Option<f64>,
    growth: Option<f64>,
    rival_growth: Option<f64>,
    /// The first failure.
    pub error: Option<String>,
}

impl Table {
    pub fn record(
        &mut self,
        name: &str,
        work: &str,
        side: Side,
        scale: Size,
        cpu: Result<Duration, String>,
    ) {
        let row = self.0.entry(name.to_owned()).or_default();
        work.clone_into(&mut row.work);
        match cpu {
            Ok(cpu) => row.ms[side as usize][scale as usize] = Some(cpu.as_secs_f64() * 1e3),
            Err(error) => row.error = row.error.take().or(Some(error)),
        }
    }

    pub fn worst_first(self) -> Vec<Row> {
        let rows = self.0.into_iter().map(|(name, measured)| {
            let [[ours_small, ours], [rival_small, rival]] = measured.ms;
            Row {
                name,
                work: measured.work,
                ours_ms: ours,
                rival_ms: rival,
                ratio: quotient(rival, ours),
                growth: quotient(ours, ours_small),
                rival_growth: quotient(rival, rival_small),
                error: measured.error,
            }
        });
        let mut rows: Vec<Row> = rows.collect();
        rows.sort_by(|left, right| right.miss().total_cmp(&left.miss()));
        rows
    }
}

fn quotient(dividend: Option<f64>, divisor: Option<f64>) -> Option<f64> {
    Some(dividend? / divisor.filter(|divisor| *divisor > 0.0)?)
}

impl Row {
    /// The factor by which the row misses the rival's time or the limit of growth, whichever is
    /// worse. It meets both at 1 or less.
    fn miss(&self) -> f64 {
        if self.error.is_some() {
            return f64::INFINITY;
        }
        let growth = self.growth.unwrap_or_default() / GROWTH_MAX;
        growth.max(self.ratio.map_or(0.0, f64::recip))
    }
}

pub fn render(rows: &[Row]) -> String {
    let width = |text: fn(&Row) -> &String| rows.iter().map(|row| text(row).len()).max();
    let names = width(|row| &row.name).unwrap_or_default();
    let works = width(|row| &row.work).unwrap_or_default();
    let line = |name: &str, work: &str, figures: [String; 5], note: &str| {
        let figures = figures.map(|figure| format!("{figure:>11}")).concat();
        let line = format!("{name:<names$}  {work:<works$}{figures}  {note}");
        line.trim_end().to_owned()
    };
    let titles = ["ours, ms", "rival, ms", "rival/ours", "growth", "rival's"];
    let mut lines = vec![line("feature", "large size", titles.map(String::from), "")];
    lines.extend(rows.iter().map(|row| {
        let figures = [
            row.ours_ms,
            row.rival_ms,
            row.ratio,
            row.growth,
            row.rival_growth,
        ];
        let show = |figure: Option<f64>| figure.map_or("-".into(), |figure| format!("{figure:.2}"));
        let failure = row.error.as_ref().map(|error| format!("FAILED: {error}"));
        let note = failure.unwrap_or_default().replace('\n', " ");
        line(&row.name, &row.work, figures.map(show), &note)
    }));
    lines.join("\n")
}

#[cfg(test)]
mod tests;
