//! The tests that run in simulated time. They need much CPU time, but cannot fail for lack of it.
//! So they run in the background of the other tests, which mostly wait.

use anyhow::Result;

use super::binaries::TestBinary;
use super::jobs::Jobs;
use crate::background::Background;

/// The binaries that contain only such tests.
const BINARIES: &[&str] = &[
    "operator/model/tests/model/main.rs",
    "operator/sim/tests/sim/main.rs",
];
/// The node's unit tests, of which those in [`NODE_NETWORK_TESTS`] run in the background.
const NODE: &str = "node/src/lib.rs";
const NODE_NETWORK_TESTS: &[&str] = &["tests::crashes::", "tests::partitions::", "tests::resume::"];

/// The running simulations, with the names of their jobs.
pub struct Simulations(Vec<(String, Background)>);

impl Simulations {
    /// Starts the simulations that are due.
    pub fn start(jobs: &mut Jobs, binaries: &[TestBinary]) -> Result<Self> {
        let mut running = Vec::new();
        for binary in binaries {
            let Some(filters) = filters(binary) else {
                continue;
            };
            let name = format!("{} in the background", binary.name);
            if jobs.is_due(&name) {
                let mut command = binary.least_privileged_command();
                running.push((name, Background::start(command.args(filters))?));
            }
        }
        Ok(Self(running))
    }

    /// Waits for each, and reports its result.
    pub fn finish(self, jobs: &mut Jobs) -> Result<()> {
        for (name, process) in self.0 {
            jobs.complete(&name, || process.finish(&mut std::io::stdout()))?;
        }
        Ok(())
    }
}

/// The arguments that select the other tests of `binary`, or `None` if it has none.
pub fn other_tests(binary: &TestBinary) -> Option<Vec<&'static str>> {
    match filters(binary) {
        None => Some(Vec::new()),
        Some([]) => None,
        Some(filters) => Some(filters.iter().flat_map(|name| ["--skip", name]).collect()),
    }
}

/// The arguments that select the simulations of `binary`, or `None` if it has none.
fn filters(binary: &TestBinary) -> Option<&'static [&'static str]> {
    match binary.name.as_str() {
        NODE => Some(NODE_NETWORK_TESTS),
        name if BINARIES.contains(&name) => Some(&[]),
        _ => None,
    }
}
