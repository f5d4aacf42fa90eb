//! The parts of `bench large` on a standalone node: a cold start, and the latency of writes.

use std::time::{Duration, Instant};

use anyhow::Result;
use etcd_client::{Client, CompactionOptions};
use procfs::process::Process;
use serde_json::json;

use super::{Bench, OBJECT_BYTES, expect_objects, node_flags};
use crate::disk::{evict, megabytes};
use crate::etcd::scale::server::{Launcher, Server};
use crate::generator::{Generator, Window};
use crate::rounded;

/// A shorter compaction or rewrite would overlap too few writes for a 99th percentile.
const WINDOW_MIN: Duration = Duration::from_secs(2);

/// A node under load. Field order matters: the load must stop first.
struct Loaded {
    mix: Generator,
    server: Server,
    /// It has no timeout, because a rewrite takes minutes.
    client: Client,
}

impl Loaded {
    /// The writes under the steady load, and while that history is compacted.
    async fn run_and_compact(&mut self, duration: Duration) -> Result<[Window; 2]> {
        let steady = self.mix.during(duration, async { Ok(()) }).await?;
        let compact = compact(&mut self.client, steady);
        Ok([steady, self.mix.during(WINDOW_MIN, compact).await?])
    }
}

impl Bench<'_> {
    async fn loaded(&mut self, objects: u64, part: &str) -> Result<Loaded> {
        let server = Launcher::standby(&self.node, self.directory)
            .start_with(&node_flags(objects))
            .await?;
        self.limit("standalone", Some(server.pid()))?;
        let began = Instant::now();
        let mix = self
            .load(std::slice::from_ref(&server.url), objects)
            .await?;
        let written = server.inspect(Process::io)?.write_bytes as f64;
        let mut client = Client::connect([&server.url], None).await?;
        let figures = json!({
            "seconds": rounded(began.elapsed().as_secs_f64()),
            "deviceBytesPerByte": rounded(written / (objects * OBJECT_BYTES) as f64),
            "stateMb": megabytes(client.status().await?.db_size().unsigned_abs()),
            "memoryMb": rounded(server.anonymous_bytes()? / 1e6),
        });
        self.record(part, objects, figures);
        Ok(Loaded {
            mix,
            server,
            client,
        })
    }

    fn compare(&mut self, part: &str, objects: u64, tenth: Window, full: Window) {
        self.results.ratios.insert(
            format!("{part}-p99"),
            full.report.p99_ms / tenth.report.p99_ms,
        );
        self.record(part, objects, json!({"tenth": tenth, "full": full}));
    }

    pub(super) async fn start_and_latency(&mut self, objects: u64) -> Result<()> {
        let mut tenth = None;
        if self.wants(&["latency"]) {
            let mut node = self.loaded(objects / 10, "fill-tenth").await?;
            tenth = Some(node.run_and_compact(self.duration()).await?);
        }
        let mut node = self.loaded(objects, "fill").await?;
        if let Some(tenth) = tenth {
            let full = node.run_and_compact(self.duration()).await?;
            self.compare("steady", objects, tenth[0], full[0]);
            self.compare("compaction", objects, tenth[1], full[1]);
        }
        if self.wants(&["start"]) {
            drop(node.mix);
            self.cold_start(&mut node.server, objects).await?;
        }
        Ok(())
    }

    async fn cold_start(&mut self, server: &mut Server, objects: u64) -> Result<()> {
        server.kill().await?;
        evict(&server.data_dir())?;
        let began = Instant::now();
        server.launch()?;
        self.limit("standalone", Some(server.pid()))?;
        server.await_read().await?;
        let took = began.elapsed();
        let read = server.inspect(Process::io)?.read_bytes;
        expect_objects(&mut server.client().await?, objects).await?;
        let figures = json!({
            "seconds": rounded(took.as_secs_f64()),
            "readMb": megabytes(read),
            "memoryMb": rounded(server.anonymous_bytes()? / 1e6),
        });
        self.record("start", objects, figures);
        let share = read as f64 / (objects * OBJECT_BYTES) as f64;
        self.results.ratios.insert("start-read".to_owned(), share);
        Ok(())
    }

    pub(super) async fn reclaim(&mut self, objects: u64) -> Result<()> {
        let mut windows = Vec::new();
        for (objects, part) in [
            (objects / 10, "reclaim-fill-tenth"),
            (objects, "reclaim-fill"),
        ] {
            let mut node = self.loaded(objects, part).await?;
            let steady = node.mix.during(self.duration(), async { Ok(()) }).await?;
            let rewrite = async {
                compact(&mut node.client, steady).await?;
                Ok(node.client.defragment().await.map(drop)?)
            };
            windows.push(node.mix.during(WINDOW_MIN, rewrite).await?);
        }
        self.compare("reclaim", objects, windows[0], windows[1]);
        Ok(())
    }
}

/// Compacts the history up to the end of `window`, and waits until it is deleted.
async fn compact(client: &mut Client, window: Window) -> Result<()> {
    let physical = Some(CompactionOptions::new().with_physical());
    Ok(client
        .compact(window.watched_revision, physical)
        .await
        .map(drop)?)
}
