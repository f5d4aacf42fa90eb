//! Counts the operator's API requests from the API server's audit log.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;

use serde::Deserialize;

use standby_e2e::error::{Error, Result};

/// Request counts by verb and resource, such as `patch endpointslices`.
pub type Requests = BTreeMap<String, u32>;

/// Reads an audit log incrementally.
pub struct AuditLog {
    file: PathBuf,
    user: String,
    read: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    stage: String,
    verb: String,
    user: User,
    object_ref: Option<Object>,
}

#[derive(Deserialize)]
struct User {
    username: String,
}

#[derive(Deserialize)]
struct Object {
    resource: Option<String>,
    subresource: Option<String>,
}

impl Event {
    /// The verb and resource, or `None` if this stage is not counted. Watches count when they
    /// start, other requests when they complete.
    fn name(&self) -> Option<String> {
        let counted_stage = match self.verb.as_str() {
            "watch" => "ResponseStarted",
            _ => "ResponseComplete",
        };
        if self.stage != counted_stage {
            return None;
        }
        let object = self.object_ref.as_ref();
        let resource = object
            .and_then(|object| object.resource.as_deref())
            .unwrap_or("-");
        Some(
            match object.and_then(|object| object.subresource.as_deref()) {
                Some(sub) => format!("{} {resource}/{sub}", self.verb),
                None => format!("{} {resource}", self.verb),
            },
        )
    }
}

impl AuditLog {
    /// Counts the requests of `user` in the audit log `file`.
    pub fn new(file: PathBuf, user: String) -> Self {
        Self {
            file,
            user,
            read: 0,
        }
    }

    /// Returns the requests logged since the last call.
    pub fn take(&mut self) -> Result<Requests> {
        let mut log = std::fs::File::open(&self.file).map_err(Error::file("open", &self.file))?;
        log.seek(SeekFrom::Start(self.read))
            .map_err(Error::file("read", &self.file))?;
        let mut log = BufReader::new(log);
        let mut requests = Requests::new();
        let mut line = String::new();
        loop {
            line.clear();
            let length = log
                .read_line(&mut line)
                .map_err(Error::file("read", &self.file))?;
            // Leave a partially written line for the next call.
            if !line.ends_with('\n') {
                return Ok(requests);
            }
            self.read += length as u64;
            let event: Event = serde_json::from_str(&line)?;
            if event.user.username != self.user {
                continue;
            }
            if let Some(name) = event.name() {
                *requests.entry(name).or_default() += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests;
