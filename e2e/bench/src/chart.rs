//! Renders measurements as an SVG dot plot or line plot.

/// The width of every chart. It is narrow, so that a phone shows the text at nearly its full size.
const CHART_WIDTH: f64 = 440.0;
/// The space left and right of the axis.
const MARGIN: f64 = 12.0;
/// The height of a line of text, and of a line of dots.
const LINE: f64 = 17.0;
/// The number of characters that fit a line, also in a wide, bold font.
const LINE_CHARACTERS: usize = 50;
/// The number of intervals on the axis.
const TICKS: u32 = 5;
/// The colors of Standby and of the other systems. Both are legible on either background.
pub(crate) const COLORS: [&str; 2] = ["#2f81f7", "#db6d28"];
/// The background is opaque, because not every browser tells an image the theme of its page.
const STYLE: &str = "svg{color:#1f2328}rect{fill:#fff}\
    @media(prefers-color-scheme:dark){svg{color:#e6edf3}rect{fill:#161923}}";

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
    /// The label above the dots.
    pub name: String,
    /// The samples.
    pub samples: Vec<f64>,
    /// The text right of the label.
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

    /// Draws the label and the note below `y`, and moves `y` to their last line.
    fn texts(&self, y: &mut f64) -> String {
        let Self { name, note, .. } = self;
        if self.style == RowStyle::Heading {
            *y += LINE / 2.0;
            return format!(r#"<g font-weight="bold">{}</g>"#, paragraph(name, y));
        }
        let label = paragraph(name, y);
        if note.is_empty() {
            return label;
        }
        if name.chars().chain(note.chars()).count() > LINE_CHARACTERS {
            *y += LINE;
        }
        let x = CHART_WIDTH - MARGIN;
        format!(r#"{label}<text x="{x}" y="{y}" text-anchor="end">{note}</text>"#)
    }
}

/// Draws wrapped text below `y`, and moves `y` to its last line.
fn paragraph(text: &str, y: &mut f64) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < LINE_CHARACTERS => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    for line in &mut lines {
        *y += LINE;
        *line = format!(r#"<text x="{MARGIN}" y="{y}">{line}</text>"#);
    }
    lines.concat()
}

/// Wraps `elements` in an SVG document that scales with its page and follows its theme.
pub(crate) fn document(height: f64, elements: &[String]) -> String {
    let elements = elements.join("\n");
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{CHART_WIDTH}" height="{height}" viewBox="0 0 {CHART_WIDTH} {height}"
 font-family="Helvetica, Arial, sans-serif" font-size="14" fill="currentColor">
<style>{STYLE}</style>
<rect width="100%" height="100%"/>
{elements}
</svg>
"#
    )
}

/// Draws each row with a dot per time in milliseconds and a line at the median.
pub fn dot_plot(title: &str, rows: &[Row]) -> String {
    dot_plot_in("ms", title, rows)
}

/// Like [`dot_plot`], for samples in `unit`.
pub(crate) fn dot_plot_in(unit: &str, title: &str, rows: &[Row]) -> String {
    let longest = rows.iter().flat_map(|row| &row.samples).copied();
    let end = round_up(longest.fold(1.0, f64::max));
    let x_of = |sample: f64| MARGIN + sample / end * (CHART_WIDTH - 2.0 * MARGIN);
    let (mut labels, mut marks) = (Vec::new(), Vec::new());
    for tick in 0..=TICKS {
        let sample = end * f64::from(tick) / f64::from(TICKS);
        let x = x_of(sample);
        let anchor = match tick {
            0 => "start",
            TICKS => "end",
            _ => "middle",
        };
        labels.push(format!(
            r#"<text x="{x:.1}" text-anchor="{anchor}">{sample} {unit}</text>"#
        ));
        marks.push(format!("H{x:.1}m0 -4v8m0 -4"));
    }
    let (labels, marks) = (labels.concat(), marks.concat());
    // A chart can be taller than the screen, so it has a scale at both ends.
    let scale = |y: &mut f64| {
        *y += 1.5 * LINE;
        format!(r#"<g transform="translate(0 {y})" font-size="12">{labels}</g>"#)
    };
    let mut y = LINE / 2.0;
    let mut elements = vec![paragraph(title, &mut y), scale(&mut y)];
    for row in rows {
        elements.push(row.texts(&mut y));
        let Some(median) = super::percentile(&row.samples, 50) else {
            continue;
        };
        let center = y + 12.0;
        elements.push(format!(
            r#"<path d="M{MARGIN} {center}{marks}" stroke="gray" opacity="0.5"/>"#
        ));
        let color = COLORS[usize::from(row.style == RowStyle::Baseline)];
        elements.extend(row.samples.iter().map(|sample| {
            let x = x_of(*sample);
            format!(r#"<circle cx="{x:.1}" cy="{center}" r="5" fill="{color}" opacity="0.7"/>"#)
        }));
        let x = x_of(median);
        elements.push(format!(
            r#"<path d="M{x:.1} {center}m0 -7v14" stroke="currentColor" stroke-width="2"/>"#
        ));
        y = center + 10.0;
    }
    elements.push(scale(&mut y));
    document(y + MARGIN, &elements)
}

/// One plot of a [`line_plot`]. Its texts are written into the SVG unescaped.
pub(crate) struct Panel<'a> {
    pub(crate) title: &'a str,
    /// At most two lines, each with its name, and a value for each minute.
    pub(crate) lines: Vec<(&'a str, &'a [f64])>,
}

/// Draws the panels below each other, each with a scale from zero.
pub(crate) fn line_plot(minutes: &[f64], panels: &[Panel<'_>]) -> String {
    const PANEL_HEIGHT: f64 = 80.0;
    let (left, right) = (MARGIN + 32.0, CHART_WIDTH - MARGIN);
    let end = minutes.last().map_or(1.0, |last| last.round().max(1.0));
    let x_of = |minute: f64| left + minute / end * (right - left);
    let mut y = 0.0;
    let mut elements = Vec::new();
    for Panel { title, lines } in panels {
        y += 1.5 * LINE;
        let names = lines.iter().zip(COLORS);
        let names =
            names.map(|((name, _), color)| format!(r#"<tspan fill="{color}">{name}</tspan>"#));
        let names = names.collect::<Vec<_>>().join(", ");
        elements.push(format!(
            r#"<text x="{MARGIN}" y="{y}">{title}: {names}</text>"#
        ));
        y += LINE + PANEL_HEIGHT;
        let values = lines.iter().flat_map(|(_, values)| *values).copied();
        let top = round_up(values.fold(1.0, f64::max));
        let y_of = |value: f64| y - value / top * PANEL_HEIGHT;
        for value in [0.0, top / 2.0, top] {
            let (x, y) = (left - 4.0, y_of(value));
            elements.push(format!(
                r#"<path d="M{left} {y}H{right}" stroke="gray" opacity="0.5"/><text x="{x}" y="{y}" dy="4" text-anchor="end" font-size="12">{value}</text>"#
            ));
        }
        for ((_, values), color) in lines.iter().zip(COLORS) {
            let points = minutes.iter().zip(*values);
            let points = points.map(|(at, value)| format!("{:.1},{:.1}", x_of(*at), y_of(*value)));
            let points = points.collect::<Vec<_>>().join(" ");
            elements.push(format!(
                r#"<polyline points="{points}" fill="none" stroke="{color}"/>"#
            ));
        }
    }
    y += LINE;
    for (minute, anchor) in [(0.0, "start"), (end / 2.0, "middle"), (end, "end")] {
        let x = x_of(minute);
        elements.push(format!(
            r#"<text x="{x:.1}" y="{y}" text-anchor="{anchor}" font-size="12">{minute} min</text>"#
        ));
    }
    document(y + MARGIN, &elements)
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
