//! Decides which jobs of a test run are due, runs them, and collects their failures.

use std::str::FromStr;
use std::time::Instant;

use anyhow::{Result, ensure};

use super::journal::Journal;

/// Every `count`th job, starting with the `number`th.
#[derive(Clone, Copy, Debug)]
pub struct Shard {
    number: usize,
    count: usize,
}

impl FromStr for Shard {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text
            .split_once('/')
            .map(|(number, count)| (number.parse(), count.parse()))
        {
            Some((Ok(number), Ok(count))) if (1..=count).contains(&number) => {
                Ok(Self { number, count })
            }
            _ => Err("expected K/N with K from 1 to N, such as 2/4"),
        }
    }
}

pub struct Jobs {
    shard: Shard,
    keep_going: bool,
    journal: Option<Journal>,
    /// The number of jobs so far, including those of other shards.
    seen: usize,
    failed: Vec<String>,
}

impl Jobs {
    pub fn new(shard: Shard, keep_going: bool, journal: Option<Journal>) -> Self {
        Self {
            shard,
            keep_going,
            journal,
            seen: 0,
            failed: Vec::new(),
        }
    }

    pub fn journal(&self) -> Option<&Journal> {
        self.journal.as_ref()
    }

    /// Whether the next job is in this shard and has yet to pass. Every shard must ask about the
    /// same jobs in the same order.
    pub fn is_due(&mut self, name: &str) -> bool {
        let is_ours = self.seen % self.shard.count + 1 == self.shard.number;
        self.seen += 1;
        is_ours
            && !self
                .journal()
                .is_some_and(|journal| journal.has_passed(name))
    }

    /// Runs a job if it is due.
    pub fn run(&mut self, name: &str, job: impl FnOnce() -> Result<()>) -> Result<()> {
        if self.is_due(name) {
            self.complete(name, job)?;
        }
        Ok(())
    }

    /// Runs a job that [`Self::is_due`] has selected, and records it if it passes.
    pub fn complete(&mut self, name: &str, job: impl FnOnce() -> Result<()>) -> Result<()> {
        if self.attempt(name, job)?
            && let Some(journal) = self.journal()
        {
            journal.record_pass(name)?;
        }
        Ok(())
    }

    /// Runs `work` and returns whether it succeeded. Without `--keep-going`, a failure is an error.
    pub fn attempt(&mut self, name: &str, work: impl FnOnce() -> Result<()>) -> Result<bool> {
        eprintln!("== {name}");
        let started = Instant::now();
        let result = work();
        eprintln!("== {name}: {} s", started.elapsed().as_secs());
        match result {
            Ok(()) => Ok(true),
            Err(error) if self.keep_going => {
                eprintln!("error: {error:#}");
                self.failed.push(name.to_owned());
                Ok(false)
            }
            Err(error) => Err(error.context(format!("{name} failed"))),
        }
    }

    /// Fails if any job did. Otherwise the next run starts from the beginning.
    pub fn finish(self) -> Result<()> {
        ensure!(self.failed.is_empty(), "failed: {}", self.failed.join("; "));
        eprintln!("everything passed");
        self.journal.map_or(Ok(()), Journal::remove)
    }
}

#[cfg(test)]
mod tests;
