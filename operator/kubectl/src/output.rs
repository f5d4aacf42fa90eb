//! Writes documents as text, JSON or YAML.

use std::io::{IsTerminal, Stdout, Write};

use jiff::Timestamp;
use serde::Serialize;

use crate::cli::Format;
use crate::error::{Error, Result};
use crate::render::Render;
use crate::text::one_line;

/// Writes documents in one format.
pub struct Output<W> {
    format: Format,
    terminal: bool,
    writer: W,
}

impl Output<Stdout> {
    /// Writes to standard output.
    #[must_use]
    pub fn standard(format: Format) -> Self {
        let writer = std::io::stdout();
        Self {
            format,
            terminal: writer.is_terminal(),
            writer,
        }
    }
}

impl<W: Write> Output<W> {
    /// Writes to `writer`, which is treated as not being a terminal.
    pub fn to(format: Format, writer: W) -> Self {
        Self {
            format,
            terminal: false,
            writer,
        }
    }

    /// The format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// The terminal's columns and rows, or `None` unless text is being written to a terminal.
    pub fn size(&self) -> Option<(usize, usize)> {
        if !self.terminal || self.format != Format::Text {
            return None;
        }
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
        let columns = usize::from(size.ws_col);
        let rows = usize::from(size.ws_row);
        (columns > 0 && rows > 0).then_some((columns, rows))
    }

    /// Writes one document.
    pub fn document<D: Serialize + Render>(&mut self, document: &D) -> Result<()> {
        let text = match self.format {
            Format::Text => document.render(Timestamp::now()),
            Format::Json => serde_json::to_string_pretty(document)? + "\n",
            Format::Yaml => yaml(document)?,
        };
        self.write(&text)
    }

    /// Writes one document of a stream: JSON on a single line, YAML after a `---` separator.
    pub fn line<D: Serialize>(&mut self, document: &D) -> Result<()> {
        let text = match self.format {
            Format::Yaml => format!("---\n{}", yaml(document)?),
            Format::Json | Format::Text => serde_json::to_string(document)? + "\n",
        };
        self.write(&text)
    }

    /// Writes text unchanged.
    pub fn write(&mut self, text: &str) -> Result<()> {
        self.writer.write_all(text.as_bytes())?;
        Ok(self.writer.flush()?)
    }
}

/// Formats YAML that means the same to kubectl, which takes a plain `yes` for a boolean.
pub(crate) fn yaml(value: &impl Serialize) -> Result<String> {
    // Each value stays on one line, for grep.
    let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX };
    serde_saphyr::to_string_with_options(value, options)
        .map_err(|error| Error::Document(error.to_string()))
}

/// Prints one line to standard error, which may be closed.
pub(crate) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{}", one_line(text));
}

/// Quotes a word for a POSIX shell.
pub(crate) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
