//! The ZEO rows: one standalone node beside `runzeo`, and the node's commands beside ZODB's tools.
//!
//! The rows of one shape share a fixture, and run in the order of their tables. A row that changes
//! the fixture's data comes after all that read it.

mod commands;
mod fixture;
mod reads;
mod shapes;
mod verbs;
mod writes;

use std::fmt::Display;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use standby_e2e::error::{Error, Result};

use self::fixture::{Fixture, Target};
use self::shapes::Shape;
use super::{Context, Side, Size};
use crate::failed;

/// The CPU time of work whose result was checked.
type Cpu = anyhow::Result<Duration>;
type Run = for<'a> fn(Target<'a>) -> LocalBoxFuture<'a, Cpu>;

/// A feature, which gets a row for each of its shapes.
struct Feature {
    name: &'static str,
    shapes: &'static [Shape],
    /// What it does at the large size, unless the shape says all.
    work: &'static str,
    ours: Run,
    rival: Option<Run>,
}

impl Feature {
    /// A feature that does the same on both sides.
    const fn new(name: &'static str, shapes: &'static [Shape], run: Run) -> Self {
        Self {
            name,
            shapes,
            work: "",
            ours: run,
            rival: Some(run),
        }
    }

    const fn work(self, work: &'static str) -> Self {
        Self { work, ..self }
    }

    const fn beside(self, rival: Run) -> Self {
        let rival = Some(rival);
        Self { rival, ..self }
    }

    const fn alone(self) -> Self {
        let rival = None;
        Self { rival, ..self }
    }

    fn row_name(&self, shape: Shape) -> String {
        format!("zeo/{}{}", self.name, shape.label().0)
    }
}

fn unexpected(error: impl Display) -> Error {
    Error::Unexpected(format!("{error:#}"))
}

pub(super) async fn run(context: &Context<'_>) -> Result<()> {
    let tables = [reads::ALL, commands::ALL, verbs::ALL, writes::ALL];
    for shape in Shape::ALL {
        let mut features: Vec<_> = tables.into_iter().flatten().collect();
        features.retain(|feature| {
            feature.shapes.contains(&shape) && context.wants(&feature.row_name(shape))
        });
        if features.is_empty() {
            continue;
        }
        let step = context.progress.step(&format!("ZEO: {shape:?}"));
        for size in Size::BOTH {
            let fixture = Box::pin(Fixture::new(context, shape, size)).await;
            let fixture = fixture.map_err(failed("prepare the ZEO servers"))?;
            for feature in &features {
                let name = feature.row_name(shape);
                let work = [shape.label().1, feature.work].join("; ");
                let work = work.trim_matches([';', ' ']);
                for (side, run) in [
                    (Side::Ours, Some(feature.ours)),
                    (Side::Rival, feature.rival),
                ] {
                    let Some(run) = run else { continue };
                    let cpu = run(fixture.target(side)).await;
                    context.record(&name, work, side, size, cpu.map_err(unexpected));
                }
            }
        }
        step.done();
    }
    Ok(())
}
