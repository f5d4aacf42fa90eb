//! Renders measurements as an SVG dot plot.

use std::fmt::Write;

/// The x coordinate of the axis origin. Row labels are left of it.
const LEFT: f64 = 260.0;
/// The length of the axis.
const WIDTH: f64 = 480.0;
/// The height of one row.
const ROW: f64 = 26.0;
/// The y coordinate of the first row.
const TOP: f64 = 60.0;
/// The number of intervals on the axis.
const TICKS: u32 = 5;
/// The room for notes, right of the axis.
const NOTES: f64 = 220.0;

/// How a row is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowStyle {
    /// Measurements of Standby.
    Plain,
    /// Measurements of another system, in a second color.
    Baseline,
    /// The title of the rows below.
    Heading,
}

/// One row of a chart. Its texts are written into the SVG unescaped.
#[derive(Clone, Debug)]
pub struct Row {
    /// The label left of the axis.
    pub name: String,
    /// The samples.
    pub samples: Vec<f64>,
    /// The text right of the axis.
    pub note: String,
    /// How it is drawn.
    pub style: RowStyle,
}

impl Row {
    /// A plain row without a note.
    pub fn new(name: String, samples: Vec<f64>) -> Self {
        Self {
            name,
            samples,
            note: String::new(),
            style: RowStyle::Plain,
        }
    }

    /// A row without samples that titles the rows below.
    pub fn heading(name: &str) -> Self {
        Self {
            style: RowStyle::Heading,
            ..Self::new(name.to_owned(), Vec::new())
        }
    }

    /// The label and the note.
    fn texts(&self, y: f64) -> String {
        let Self { name, note, .. } = self;
        let y = y + 4.0;
        if self.style == RowStyle::Heading {
            return format!("<text x=\"20\" y=\"{y:.1}\" font-weight=\"bold\">{name}</text>");
        }
        format!(
            "<text x=\"{:.0}\" y=\"{y:.1}\" text-anchor=\"end\">{name}</text>\
             <text x=\"{:.0}\" y=\"{y:.1}\">{note}</text>",
            LEFT - 12.0,
            LEFT + WIDTH + 16.0
        )
    }
}

/// Draws each row with a dot per time in milliseconds and a line at the median. The background is
/// opaque, so that the chart is readable on a dark page too.
pub fn dot_plot(title: &str, rows: &[Row]) -> String {
    dot_plot_in("ms", title, rows)
}

/// Like [`dot_plot`], for samples in `unit`.
pub(crate) fn dot_plot_in(unit: &str, title: &str, rows: &[Row]) -> String {
    let longest = rows.iter().flat_map(|row| &row.samples).copied();
    let end = round_up(longest.fold(1.0, f64::max));
    let x_of = |sample: f64| LEFT + sample / end * WIDTH;
    let height = rows.iter().fold(TOP, |height, _| height + ROW) + 40.0;
    let mut text = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{:.0}\" height=\"{height:.0}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n\
         <text x=\"20\" y=\"28\" font-size=\"16\">{title}</text>\n",
        LEFT + WIDTH + NOTES
    );
    let mut line =
        |element: String| writeln!(text, "{element}").expect("writing to a String cannot fail");
    let bottom = height - 36.0;
    for tick in 0..=TICKS {
        let sample = end * f64::from(tick) / f64::from(TICKS);
        let x = x_of(sample);
        line(format!(
            "<line x1=\"{x:.1}\" y1=\"44\" x2=\"{x:.1}\" y2=\"{bottom:.1}\" stroke=\"#ddd\"/>\
             <text x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{sample:.0} {unit}</text>",
            bottom + 20.0
        ));
    }
    let mut y = TOP;
    for row in rows {
        line(row.texts(y));
        let color = match row.style {
            RowStyle::Baseline => "#d1570b",
            RowStyle::Plain | RowStyle::Heading => "#1f6feb",
        };
        for sample in &row.samples {
            let x = x_of(*sample);
            line(format!(
                "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"4\" fill=\"{color}\" fill-opacity=\"0.45\"/>"
            ));
        }
        if let Some(median) = super::percentile(&row.samples, 50) {
            let x = x_of(median);
            line(format!(
                "<line x1=\"{x:.1}\" y1=\"{:.1}\" x2=\"{x:.1}\" y2=\"{:.1}\" stroke=\"black\" stroke-width=\"2\"/>",
                y - 9.0,
                y + 9.0
            ));
        }
        y += ROW;
    }
    line("</svg>".to_owned());
    text
}

/// Rounds up to 1, 2, 2.5 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    let mut step = 1.0;
    loop {
        for factor in [1.0, 2.0, 2.5, 5.0] {
            if value <= step * factor {
                return step * factor;
            }
        }
        step *= 10.0;
    }
}

#[cfg(test)]
mod tests;
