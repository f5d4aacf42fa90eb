//! Follows the logs of pods in the kubelets' files.
//!
//! The API would lose the log of a pod that is deleted between two reads, as those of verifications
//! are. An open file stays readable after its deletion, and after its rotation.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::cluster::host::Host;
use crate::cluster::layout::{HOSTS, Layout};
use crate::error::Result;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Warning,
    Error,
}

/// A line that reports a warning or an error.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) namespace: String,
    pub(super) container: String,
    pub(super) level: Level,
    pub(super) message: String,
    pub(super) text: String,
}

pub(super) struct PodLogs {
    directories: Vec<PathBuf>,
    namespaces: Vec<String>,
    /// The open files, by inode.
    files: BTreeMap<u64, Followed>,
}

struct Followed {
    file: File,
    namespace: String,
    container: String,
    /// The start of a line whose end has not been written yet.
    pending: Vec<u8>,
}

impl PodLogs {
    pub(super) fn new(layout: Layout, namespaces: &[&str]) -> Self {
        let directories = HOSTS.map(|name| Host { layout, name }.directory().join("pod-logs"));
        Self {
            directories: directories.into(),
            namespaces: namespaces.iter().map(ToString::to_string).collect(),
            files: BTreeMap::new(),
        }
    }

    /// The warnings and errors since the last call.
    pub(super) fn read(&mut self) -> Result<Vec<Line>> {
        self.open_new_files();
        let mut found = Vec::new();
        for followed in self.files.values_mut() {
            followed.file.read_to_end(&mut followed.pending)?;
            let last_end = followed.pending.iter().rposition(|byte| *byte == b'\n');
            let whole = followed.pending.drain(..last_end.map_or(0, |at| at + 1));
            for text in String::from_utf8_lossy(whole.as_slice()).lines() {
                found.extend(parse(text).map(|(level, message)| Line {
                    namespace: followed.namespace.clone(),
                    container: followed.container.clone(),
                    level,
                    message,
                    text: text.to_owned(),
                }));
            }
        }
        let is_linked = |file: &File| file.metadata().is_ok_and(|metadata| metadata.nlink() > 0);
        self.files.retain(|_, followed| is_linked(&followed.file));
        Ok(found)
    }

    /// The files are `NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`. Any of them may vanish meanwhile.
    fn open_new_files(&mut self) {
        for (pod, path) in self.directories.iter().flat_map(|path| children(path)) {
            let is_ours = |namespace: &&String| pod.starts_with(&format!("{namespace}_"));
            let Some(namespace) = self.namespaces.iter().find(is_ours) else {
                continue;
            };
            for (container, path) in children(&path) {
                let logs = children(&path).map(|(_, path)| path);
                let logs = logs.filter(|path| path.extension().is_some_and(|end| end == "log"));
                for file in logs.filter_map(|path| File::open(path).ok()) {
                    if let Ok(metadata) = file.metadata()
                        && let Entry::Vacant(entry) = self.files.entry(metadata.ino())
                    {
                        entry.insert(Followed {
                            file,
                            namespace: namespace.clone(),
                            container: container.clone(),
                            pending: Vec::new(),
                        });
                    }
                }
            }
        }
    }
}

/// The names and paths in a directory; none if it does not exist.
pub(super) fn children(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().display().to_string(), entry.path()))
}

/// The level and the message of a line in the runtime's format, `TIME STREAM TAG TEXT`.
fn parse(line: &str) -> Option<(Level, String)> {
    let text = line.splitn(4, ' ').nth(3)?;
    let Ok(record) = serde_json::from_str::<Value>(text) else {
        let is_fatal = text.starts_with("error") || text.contains("panicked");
        return is_fatal.then(|| (Level::Error, text.to_owned()));
    };
    let level = match record["level"].as_str()? {
        "WARN" => Level::Warning,
        "ERROR" => Level::Error,
        _ => return None,
    };
    let message = record["message"].as_str().unwrap_or(text);
    Some((level, message.to_owned()))
}

#[cfg(test)]
mod tests;
