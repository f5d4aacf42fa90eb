//! Compares what a node serves, or what an operation produced, with the oracle.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Child;

use crate::database::{Database, Source};
use crate::history::{Expected, Fault};
use crate::operations::Shared;
use crate::process::{SMALL_SEGMENTS, in_time, node, until};

/// The data that an operation produced.
pub struct Output {
    pub origin: String,
    pub source: Source,
    pub expected: Expected,
    /// The data must also hold the earlier states from this mark on.
    pub kept_from: u64,
}

impl<D: Database> Shared<D> {
    /// Compares an output's current contents, and a sample of its earlier ones, with the oracle.
    pub async fn check(&self, output: Output) -> Result<()> {
        let (source, _server) = match output.source {
            Source::Volume(dir) => {
                let (address, server) = Self::serve(&dir, &[]).await?;
                (Source::Server(address), Some(server))
            }
            source => (source, None),
        };
        let found = in_time(self.database.read(&source, &[None])).await?;
        let (states, marks): (Vec<_>, Vec<_>) = {
            let history = self.history.borrow();
            let current = history.identify(&found[0], output.expected)?;
            let mut kept: Vec<_> = history
                .lineage(current)
                .skip(1)
                .filter(|&at| history.states[at].mark >= output.kept_from)
                .collect();
            kept.reverse();
            // The sample has up to three states, and starts with the oldest.
            let sample = kept.iter().step_by(kept.len() / 3 + 1);
            sample
                .map(|&at| (at, Some(history.states[at].mark)))
                .unzip()
        };
        let found = in_time(self.database.read(&source, &marks)).await?;
        let mut history = self.history.borrow_mut();
        for (state, found) in states.into_iter().zip(found) {
            history
                .compare(state, &found)
                .context("its history is wrong")?;
        }
        history.note("Compared", output.origin);
        Ok(())
    }

    /// Reads a state from a node that may be damaged, at its mark or as the current one. Each entry
    /// must be right, or fail with one of `faults`. Returns the keys that failed.
    pub async fn read_intact(
        &self,
        address: &str,
        state: usize,
        mark: Option<u64>,
        faults: &[Fault],
    ) -> Result<Vec<String>> {
        let keys = self.history.borrow().keys(state);
        let read = in_time(async { Ok(D::read_each(address, &keys, mark).await) });
        let (found, errors) = read.await?;
        let mut history = self.history.borrow_mut();
        for error in errors.values() {
            history.explain("Read", error, faults)?;
        }
        let failed: Vec<_> = errors.into_keys().collect();
        history.compare_except(state, found, &failed)?;
        Ok(failed)
    }

    /// Starts a standalone node, and returns its address.
    pub async fn serve(volume: &Path, flags: &[&str]) -> Result<(String, Child)> {
        let log = volume.with_extension("log");
        let mut command = node(volume);
        command
            .args([
                "--standalone",
                D::INTERFACE.flag(),
                SMALL_SEGMENTS,
                "--data-dir",
            ])
            .arg(volume);
        // On a port chosen beforehand, a node of a concurrent test could answer instead.
        command.arg("--client-listen=127.0.0.1:0").args(flags);
        let mut server = command.stderr(File::create(&log)?).spawn()?;
        let address = until("a node on the copy", async || {
            ensure!(server.try_wait()?.is_none(), "no node starts on it");
            let log = fs::read_to_string(&log)?;
            let logged = log
                .split_once("node started")
                .and_then(|(_, fields)| fields.split_once(" address="))
                .and_then(|(_, rest)| rest.split_once(' '));
            let Some((address, _)) = logged else {
                return Ok(None);
            };
            Ok(in_time(D::ping(address))
                .await
                .ok()
                .map(|()| address.to_owned()))
        })
        .await?;
        Ok((address, server))
    }
}
