//! A cluster that begins by following another etcd, and cuts over while faults are injected.

use std::path::Path;

use anyhow::{Result, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_control::v1::MirrorGoal::{Check, Finish, Follow, Freeze};
use standby_testkit::{ClusterSpec, LoopbackCluster, Mirror};

use crate::database::Database;
use crate::history::{NEVER_ACKNOWLEDGED, State};
use crate::operations::Shared;
use crate::process::{SMALL_SEGMENTS, binary, node, pause, run};

/// The source, which has no faults, and the mirror, which has the archiver's clock and log.
pub struct Migration {
    source: LoopbackCluster,
    mirror: Mirror,
}

fn flags(source: &LoopbackCluster) -> [String; 1] {
    [format!("--etcd-endpoints={}", source.client_url(0))]
}

/// Starts an empty source, and makes `volume` follow it.
pub async fn start_source(dir: &Path, volume: &Path) -> Result<LoopbackCluster> {
    let spec = ClusterSpec {
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        ..ClusterSpec::default()
    };
    let source = LoopbackCluster::start_with(&binary(), spec).await?;
    let restore =
        "restore --follow --revisions=keep --cluster-id=loopback --name=node-0 --data-dir";
    run(node(dir)
        .args(restore.split(' '))
        .arg(volume)
        .args(flags(&source)))
    .await?;
    Ok(source)
}

impl Migration {
    pub async fn start(
        source: Option<LoopbackCluster>,
        cluster: &LoopbackCluster,
    ) -> Result<Option<Self>> {
        let Some(source) = source else {
            return Ok(None);
        };
        let mirror = cluster.start_mirror(&flags(&source)).await?;
        Ok(Some(Self { source, mirror }))
    }
}

impl<D: Database> Shared<D> {
    /// Writes to the source between a dry run, an aborted cutover and a finished one.
    pub async fn migrate(&self, migration: Migration, rng: &mut StdRng) -> Result<()> {
        let Migration { source, mut mirror } = migration;
        let address = source.node(0).client_address();
        for goals in [&[Check][..], &[Freeze, Follow], &[Freeze, Finish]] {
            for _ in 0..rng.random_range(1..30) {
                self.write_to_source(&address, rng).await?;
                pause(50).await;
            }
            self.retry("Cutover", async || {
                let token = rng.random::<u64>().to_string();
                for &goal in goals {
                    mirror.request(goal, &token).await;
                    if rng.random() {
                        pause(rng.random_range(0..50)).await;
                        mirror.restart().await?;
                    }
                    mirror.reach(goal, &token).await?;
                    self.history
                        .borrow_mut()
                        .note(format!("Mirror {goal:?}"), "");
                    pause(rng.random_range(0..400)).await;
                }
                Ok(())
            })
            .await?;
        }
        let late = self.write_to_source(&address, rng).await;
        ensure!(late.is_err(), "the source takes writes after the cutover");
        self.history.borrow_mut().finish_import();
        Ok(())
    }

    /// The cluster acknowledges the write only with the cutover.
    async fn write_to_source(&self, address: &str, rng: &mut StdRng) -> Result<()> {
        let write = self.database.draw(rng)?;
        let mark = D::send(address, &write).await?;
        let contents = self.database.apply(write, mark)?;
        let states = &mut self.history.borrow_mut().states;
        states.push(State {
            parent: Some(states.len() - 1),
            mark,
            contents,
            sent_ms: states[0].sent_ms,
            acknowledged_ms: NEVER_ACKNOWLEDGED,
        });
        Ok(())
    }
}
