//! Logs client events, optionally also to a file in the format of `runzeo`.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use jiff::Timestamp;
use standby_interface::{LogLimit, rate_limited};

use crate::limits::EVENT_LINES_MAX;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Severity {
    Info,
    Warning,
    Critical,
}

#[derive(Debug)]
pub(crate) struct EventLog {
    file: Option<File>,
    /// One for each severity. They do not apply to the file, which is as complete as that of `runzeo`.
    rate_limits: [LogLimit; 3],
}

impl EventLog {
    pub(crate) fn open(path: Option<&Path>) -> io::Result<Self> {
        let open = |path| File::options().create(true).append(true).open(path);
        Ok(Self {
            file: path.map(open).transpose()?,
            rate_limits: std::array::from_fn(|_| LogLimit::new(EVENT_LINES_MAX)),
        })
    }

    pub(crate) fn write(&self, severity: Severity, client: &str, message: impl Display) {
        // Messages quote client input, which must not start a line of its own.
        let message = message.to_string().replace(char::is_control, " ");
        if self.rate_limits[severity as usize].admits((client, &message)) {
            match severity {
                Severity::Info => tracing::info!(client, "{message}"),
                Severity::Warning => tracing::warn!(client, "{message}"),
                Severity::Critical => tracing::error!(client, "{message}"),
            }
        }
        let Some(mut file) = self.file.as_ref() else {
            return;
        };
        let level = match severity {
            Severity::Info => "INFO",
            Severity::Warning => "WARNING",
            Severity::Critical => "CRITICAL",
        };
        let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S");
        let entry = format!("------\n{time} {level} ZEO.StorageServer ({client}) {message}\n");
        if let Err(error) = file.write_all(entry.as_bytes()) {
            rate_limited!(tracing::warn!(%error, "cannot write to --zeo-log-file"));
        }
    }
}
