//! Logs client events, optionally also to a file in the format of `runzeo`.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use jiff::Timestamp;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Severity {
    Info,
    Warning,
    Critical,
}

#[derive(Debug)]
pub(crate) struct EventLog {
    file: Option<File>,
}

impl EventLog {
    pub(crate) fn open(path: Option<&Path>) -> io::Result<Self> {
        let open = |path| File::options().create(true).append(true).open(path);
        Ok(Self {
            file: path.map(open).transpose()?,
        })
    }

    pub(crate) fn write(&self, severity: Severity, client: &str, message: impl Display) {
        // Messages quote client input, which must not start a line of its own.
        let message = message.to_string().replace(char::is_control, " ");
        let level = match severity {
            Severity::Info => {
                tracing::info!(client, "{message}");
                "INFO"
            }
            Severity::Warning => {
                tracing::warn!(client, "{message}");
                "WARNING"
            }
            Severity::Critical => {
                tracing::error!(client, "{message}");
                "CRITICAL"
            }
        };
        let Some(mut file) = self.file.as_ref() else {
            return;
        };
        let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S");
        let entry = format!("------\n{time} {level} ZEO.StorageServer ({client}) {message}\n");
        if let Err(error) = file.write_all(entry.as_bytes()) {
            tracing::warn!(%error, "cannot write to --zeo-log-file");
        }
    }
}
