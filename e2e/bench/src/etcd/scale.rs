//! The loads of `bench etcd` that grow with the data: start time, memory, listing, lagging watchers,
//! replay and churn. They measure one process, so each runs on a new standalone node and a new
//! single-member etcd.

mod churn;
mod keys;
pub mod server;
mod watches;

use std::collections::BTreeMap;
use std::path::Path;

use self::server::Launcher;
use crate::percentile;
use standby_e2e::error::Result;
use standby_e2e::progress::Progress;

/// A load and its default size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub name: &'static str,
    kind: Kind,
    size: u32,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Restart,
    Memory,
    Paginate,
    LaggingWatchers,
    Replay,
    Churn,
}

const fn load(name: &'static str, kind: Kind, size: u32) -> Load {
    Load { name, kind, size }
}

pub(super) const LOADS: &[Load] = &[
    load("restart", Kind::Restart, 3_000_000),
    load("memory", Kind::Memory, 3_000_000),
    load("paginate", Kind::Paginate, 300_000),
    load("lagging-watchers", Kind::LaggingWatchers, 1_000),
    load("replay", Kind::Replay, 100_000),
    load("churn", Kind::Churn, 40_000),
];

/// Named results of one run; lower is better. The first is compared with etcd's.
type Figures = Vec<(&'static str, f64)>;

/// The medians of the rounds.
#[derive(Default)]
pub(super) struct Results {
    /// By `side/load/figure`.
    pub figures: BTreeMap<String, f64>,
    /// etcd's first figure of each load, divided by Standby's.
    pub ratios: BTreeMap<String, f64>,
}

/// Runs each of `loads` `rounds` times, with `size` in place of its default size.
pub(super) async fn measure(
    (node, etcd, directory): (&Path, &Path, &Path),
    (loads, rounds, size): (&[Load], usize, Option<u32>),
    progress: &Progress,
) -> Result<Results> {
    let sides = [
        Launcher::standby(node, directory),
        Launcher::etcd(etcd, directory),
    ];
    let mut results = Results::default();
    for load in loads {
        let step = progress.counted(load.name);
        step.set_length((rounds * sides.len()) as u64);
        let mut runs = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            for (side, runs) in sides.iter().zip(&mut runs) {
                step.set_message(side.name);
                runs.push(Box::pin(once(side, load.kind, size.unwrap_or(load.size))).await?);
                step.inc(1);
            }
        }
        step.done();
        let [ours, theirs] = runs.map(|runs| medians(&runs));
        if let Some(((_, ours), (_, theirs))) = ours.first().zip(theirs.first()) {
            results.ratios.insert(load.name.to_owned(), theirs / ours);
        }
        for (side, figures) in sides.iter().zip([ours, theirs]) {
            for (figure, value) in figures {
                let name = format!("{}/{}/{figure}", side.name, load.name);
                progress.println(&format!("{name:<48} {value:>10.2}"));
                results.figures.insert(name, value);
            }
        }
    }
    Ok(results)
}

async fn once(launcher: &Launcher<'_>, kind: Kind, size: u32) -> Result<Figures> {
    match kind {
        Kind::Restart => keys::restart(launcher, size).await,
        Kind::Churn => churn::run(launcher, size).await,
        Kind::Memory => keys::memory(launcher, size).await,
        Kind::Paginate => {
            let small = keys::paginate(launcher, size / 10).await?;
            let large = keys::paginate(launcher, size).await?;
            Ok(vec![
                ("cpuMs", large.0),
                ("growth", large.0 / small.0),
                ("pastCpuMs", large.1),
                ("pastGrowth", large.1 / small.1),
            ])
        }
        Kind::LaggingWatchers => watches::lagging(launcher, size).await,
        Kind::Replay => {
            let small = watches::replay(launcher, size / 10).await?;
            let large = watches::replay(launcher, size).await?;
            Ok(vec![("cpuMs", large), ("growth", large / small)])
        }
    }
}

fn medians(runs: &[Figures]) -> Figures {
    let first = runs.first().into_iter().flatten().enumerate();
    let medians = first.filter_map(|(at, (name, _))| {
        let values: Vec<f64> = runs.iter().map(|run| run[at].1).collect();
        Some((*name, percentile(&values, 50)?))
    });
    medians.collect()
}
