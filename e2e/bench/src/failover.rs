//! `bench failover`: measures repeated failovers on the local Kubernetes, from the client side and
//! from the status, and those of three members of etcd for comparison.

mod cases;
mod crowd;
mod etcd_members;
mod figure;
mod results;
mod standby;

use std::path::{Path, PathBuf};
use std::time::Duration;

use self::cases::{CASES, Client, FailoverCase};
use self::results::Results;
use super::{existing_file, parse_output_path, save, select_by_name};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::DEFAULT_CLIENT_DEADLINE_MS;
use standby_e2e::load::default_client::Settings;
use standby_e2e::progress::Progress;

/// The further options of `bench failover`.
#[derive(clap::Args)]
pub struct Options {
    /// The deadline of each request of etcd's Go client.
    #[arg(long, default_value_t = DEFAULT_CLIENT_DEADLINE_MS, value_parser = clap::value_parser!(u64).range(100..=30_000))]
    deadline_ms: u64,
    /// Use the quickly compiling images of the e2e tests instead of release builds.
    #[arg(long)]
    fast: bool,
    /// Write a chart to this file as SVG.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    figure: Option<PathBuf>,
    /// Measure nothing, and draw the chart from the JSON of earlier runs. May be repeated.
    #[arg(long, value_name = "FILE", requires = "figure", conflicts_with_all = ["only", "kills", "json"], value_parser = existing_file)]
    from: Vec<PathBuf>,
    #[command(flatten)]
    crowd: crowd::CrowdOptions,
}

/// What the parts of one run share.
struct Setup<'a> {
    number: u8,
    kills: usize,
    options: &'a Options,
    cases: Vec<&'static FailoverCase>,
    progress: Progress,
}

impl Setup<'_> {
    fn selected(&self, wanted: impl Fn(Client) -> bool) -> Vec<&'static FailoverCase> {
        let cases = self.cases.iter().copied();
        cases.filter(|case| wanted(case.client)).collect()
    }

    fn settings(&self) -> Settings {
        Settings {
            deadline: Duration::from_millis(self.options.deadline_ms),
            observe: false,
        }
    }

    /// Calls `run` once for each repetition of a fault, with a progress bar.
    async fn repeat(&self, title: &str, mut run: impl AsyncFnMut() -> Result<()>) -> Result<()> {
        let step = self.progress.counted(title);
        step.set_length(u64::try_from(self.kills).unwrap_or(u64::MAX));
        for _ in 0..self.kills {
            run().await?;
            step.inc(1);
        }
        step.done();
        Ok(())
    }
}

/// Measures each case named in `only`, or every case, `kills` times. After an error the results so
/// far are saved, and the cluster is left in place for debugging.
pub async fn run(
    number: u8,
    kills: usize,
    only: &[String],
    options: &Options,
    json: Option<&Path>,
) -> Result<()> {
    if !options.from.is_empty() {
        let samples = options.from.iter().map(|file| figure::read(file));
        let samples: Vec<_> = samples.collect::<Result<_>>()?;
        return draw(&samples.concat(), options);
    }
    if !options.crowd.clients.is_empty() {
        let outcome = Box::pin(crowd::run(number, kills, options, json)).await;
        return outcome.map_err(|error| Error::Unexpected(format!("{error:#}")));
    }
    let setup = Setup {
        number,
        kills,
        options,
        cases: select_by_name(&CASES, |case| case.name, only)?,
        progress: Progress::new(),
    };
    let mut results = Results::new(options.deadline_ms);
    let outcome = Box::pin(async {
        etcd_members::measure(&setup, &mut results).await?;
        standby::measure(&setup, &mut results).await
    })
    .await;
    results.summarize();
    for line in results.lines() {
        setup.progress.println(&line);
    }
    save(&results, json)?;
    outcome?;
    let problems = results.problems();
    ensure(problems.is_empty(), || problems.join("; "))?;
    draw(&figure::parse(&serde_json::to_vec(&results)?)?, options)
}

fn draw(samples: &[figure::Sample], options: &Options) -> Result<()> {
    let Some(file) = &options.figure else {
        return Ok(());
    };
    std::fs::write(file, figure::draw(samples)?).map_err(Error::file("write", file))
}

#[cfg(test)]
mod tests;
