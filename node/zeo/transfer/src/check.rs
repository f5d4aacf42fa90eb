//! Checks that every object and blob that the root reaches can be loaded.

use std::fmt;

use indicatif::HumanBytes;
use standby_zeo_protocol::{Oid, Tid, record};

use crate::limits::{CHECK_PROBLEMS_MAX, CHECK_TIMEOUT};
use crate::progress::Progress;
use crate::remote::{BlobState, Remote, is_packed_beyond};
use crate::walk::{Found, Link, Walk};
use crate::{Client, TransferError};

/// How to check.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct CheckOptions {
    /// Do not show progress.
    #[arg(short, long)]
    pub quiet: bool,
}

/// What a check found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The transaction as of which the database was checked.
    pub last: Tid,
    /// The objects that were loaded.
    pub objects: u64,
    /// The blobs that are intact.
    pub blobs: u64,
    /// The size of both.
    pub bytes: u64,
    /// The number of missing or unreadable objects and blobs.
    pub problem_count: u64,
    /// One sentence for each of the first [`CHECK_PROBLEMS_MAX`].
    pub problems: Vec<String>,
    /// What else the user should know.
    pub warnings: Vec<String>,
}

/// Walks the current state from the root object, and reads each blob. Clients may go on committing.
pub async fn check(
    client: &mut Client,
    options: &CheckOptions,
) -> Result<CheckReport, TransferError> {
    let last = client.last_transaction().await?;
    check_as_of(client, last, options).await
}

/// Like [`check`], for the state after the transaction `last`.
pub async fn check_as_of(
    client: &mut Client,
    last: Tid,
    options: &CheckOptions,
) -> Result<CheckReport, TransferError> {
    client.set_timeout(CHECK_TIMEOUT);
    let remote = Remote::describe(client).await?;
    let mut progress = Progress::start("checking", remote.size, options.quiet);
    let mut report = CheckReport {
        last,
        ..CheckReport::default()
    };
    let mut walk = Walk::new(last);
    while !walk.is_done() {
        let mut blobs = Vec::new();
        walk.step(client, |link, found| {
            blobs.extend(report.add_object(link, found));
        })
        .await?;
        let states = remote.blobs(client, blobs.clone(), true).await?;
        for ((oid, tid), state) in blobs.into_iter().zip(states) {
            if let BlobState::Present(size) = state {
                report.blobs += 1;
                report.bytes += size;
            } else {
                report.add_problem(state.describe(oid, tid));
            }
        }
        progress.set(report.bytes);
    }
    if !report.is_ok() && is_packed_beyond(client, last).await? {
        return Err(TransferError::PackedDuringCheck);
    }
    report.warnings.extend(remote.import_warning());
    Ok(report)
}

impl CheckReport {
    /// Whether no problem was found.
    pub fn is_ok(&self) -> bool {
        self.problem_count == 0
    }

    /// Returns the object's revision if it must have a blob.
    fn add_object(&mut self, link: Link, found: Found) -> Option<(Oid, Tid)> {
        let problem = match found {
            Found::Record(revision, Ok(())) => {
                self.objects += 1;
                self.bytes += revision.data.len() as u64;
                return record::is_blob(&revision.data).then_some((link.oid, revision.start));
            }
            Found::Record(_, Err(cause)) => {
                format!("{link} has references that cannot be followed: {cause}")
            }
            Found::Missing => format!("{link} is missing"),
            Found::Damaged(cause) => format!("{link} is unreadable: {cause}"),
        };
        self.add_problem(problem);
        None
    }

    fn add_problem(&mut self, problem: String) {
        self.problem_count += 1;
        if self.problems.len() < CHECK_PROBLEMS_MAX {
            self.problems.push(problem);
        }
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let objects = self.objects;
        let blobs = self.blobs;
        let bytes = HumanBytes(self.bytes);
        write!(
            f,
            "checked {objects} objects and {blobs} blobs ({bytes}) as of transaction {}: ",
            self.last
        )?;
        match self.problem_count {
            0 => write!(f, "no problems")?,
            1 => write!(f, "1 problem")?,
            count => write!(f, "{count} problems")?,
        }
        if self.problem_count > self.problems.len() as u64 {
            write!(f, ", of which {} are listed", self.problems.len())?;
        }
        for problem in &self.problems {
            write!(f, "\n{problem}")?;
        }
        self.warnings
            .iter()
            .try_for_each(|warning| write!(f, "\nwarning: {warning}"))
    }
}
