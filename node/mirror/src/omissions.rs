//! Decides whether a copy may lack something of its source.

use clap::Args;
use standby_archive::{Error, Result};
use standby_control::mirror::COPY_INCOMPLETE;

use crate::warning::warning_suffix;

/// What a copy of a running etcd may lack.
#[derive(Clone, Copy, Debug, Args)]
pub struct Omissions {
    /// Accept a copy that lacks the writes which a running etcd takes meanwhile.
    #[arg(long)]
    pub allow_missing_writes: bool,

    /// Accept a copy that lacks a running etcd's keys of the v2 API, or those that kine cannot list.
    #[arg(long)]
    pub allow_missing_keys: bool,
}

impl Omissions {
    /// Fails unless the writes that `finding` describes may be missing. Returns the warning.
    pub(crate) fn check_writes(self, finding: Option<String>) -> Result<String> {
        match finding {
            Some(finding) if !self.allow_missing_writes => Err(refusal(
                &format!("{finding}; stop its clients and copy it again, or follow it"),
                "--allow-missing-writes",
                "allowMissingWrites",
            )),
            _ => Ok(warning_suffix(finding)),
        }
    }

    /// Fails unless the keys that `finding` describes may be missing. Returns the warning.
    pub(crate) fn check_keys(self, finding: Option<&str>) -> Result<String> {
        match finding {
            Some(finding) if !self.allow_missing_keys => {
                Err(refusal(finding, "--allow-missing-keys", "allowMissingKeys"))
            }
            _ => Ok(warning_suffix(finding)),
        }
    }
}

fn refusal(finding: &str, flag: &str, field: &str) -> Error {
    let message = format!(
        "{finding}. To go on without them, pass {flag}; in Kubernetes, delete the new cluster and \
         its PVC, and create it again with spec.bootstrap.etcd.{field}: true"
    );
    Error::new(COPY_INCOMPLETE, message)
}

#[cfg(test)]
mod tests;
