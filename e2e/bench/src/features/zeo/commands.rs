//! The node's commands, beside the ZODB tools that do the same job. The plugin's `import`, `export`,
//! `check` and `pack` run the same code as the commands with `--server`.

use std::fs;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use standby_e2e::command;
use standby_e2e::limits::BENCH_STEP_TIMEOUT;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::fixture::{Target, expect, measure};
use super::shapes::Shape::{self, Blobs, Garbage, History, Large, Rewritten, Small};
use super::{Cpu, Feature, Run};
use crate::features::{Side, cpu};

const EVERY: &[Shape] = &[Small, Large, History, Blobs];
/// A stock client is too slow for the thousands of transactions of `Small` and `History`.
const OVER_ZEO: &[Shape] = &[Large, Rewritten, Blobs];
const BACKED_UP: &[Shape] = &[Small, Large, Blobs];

#[rustfmt::skip]
pub(super) const ALL: &[Feature] = &[
    pair("import/directory", EVERY, "zodbconvert", |on| Box::pin(import(on)), |on| Box::pin(convert(on))),
    Feature::new("import/server", OVER_ZEO, |on| Box::pin(upload(on, on.side))).work("zodbconvert"),
    pair("export/directory", EVERY, "zodbconvert", |on| Box::pin(export(on)), |on| Box::pin(convert(on))),
    pair("export/directory-repozo", BACKED_UP, "repozo -BF", |on| Box::pin(export(on)), |on| Box::pin(repozo(on))),
    pair("export/directory-import", EVERY, "our import", |on| Box::pin(export(on)), |on| Box::pin(import(on))),
    Feature::new("export/server", OVER_ZEO, |on| Box::pin(download(on))).work("zodbconvert"),
    pair("export/server-import", EVERY, "our import", |on| Box::pin(download(on)), |on| Box::pin(upload(on, Side::Ours))),
    Feature::new("export/append", &[Small, Large], |on| Box::pin(append(on))).work("nothing new; repozo -B"),
    pair("check", EVERY, "fsrefs", |on| Box::pin(check(on)), |on| Box::pin(fsrefs(on))),
    pair("archive", BACKED_UP, "repozo -BF", |on| Box::pin(archive(on)), |on| Box::pin(repozo(on))),
    Feature::new("restore-backup", BACKED_UP, |on| Box::pin(restore(on))).work("repozo -Rw"),
    Feature::new("verify", &[Small, Large], |on| Box::pin(verify(on))).work("repozo -V"),
    Feature::new("repair/intact", &[Small, History], |on| Box::pin(inspect(on))).work("fstest"),
    Feature::new("repair/index", &[Small, Large], |on| Box::pin(salvage(on))).work("and a start; fsrecover"),
    Feature::new("start", &[Small, Large], |on| Box::pin(start(on))),
    Feature::new("pack/dry-run", &[Small, Garbage], |on| Box::pin(dry_run(on))).alone(),
];

/// A command beside the `tool` that `rival` runs.
const fn pair(
    name: &'static str,
    shapes: &'static [Shape],
    tool: &'static str,
    ours: Run,
    rival: Run,
) -> Feature {
    Feature::new(name, shapes, ours).beside(rival).work(tool)
}

/// Measures a command that uses no server, and that must print `text`.
async fn offline(command: Command, text: &str) -> Cpu {
    measure(&[], expect(command, text)).await
}

/// What `side` prints after it has copied the whole database.
fn copied(on: Target<'_>, side: Side) -> String {
    let data = &on.data;
    match side {
        Side::Ours => format!(
            "{} records and {} blobs",
            data.records(),
            data.blobs * data.revisions
        ),
        Side::Rival => format!("as of {}", data.last()),
    }
}

async fn import(on: Target<'_>) -> Cpu {
    on.clear_scratch()?;
    let command = on.node("import -q --data-dir scratch/node source/Data.fs");
    on.once("import", offline(command, &copied(on, Side::Ours)))
        .await
}

async fn export(on: Target<'_>) -> Cpu {
    on.clear_scratch()?;
    let command = on.node("export -q --data-dir stopped scratch/Data.fs");
    on.once("export", offline(command, &copied(on, Side::Ours)))
        .await
}

async fn convert(on: Target<'_>) -> Cpu {
    on.clear_scratch()?;
    let command = on.convert("runzeo/Data.fs scratch/Data.fs");
    on.once("convert", offline(command, &copied(on, Side::Rival)))
        .await
}

/// Copies the file into an empty server of `side`.
async fn upload(on: Target<'_>, side: Side) -> Cpu {
    let name = ["upload", "upload to runzeo"][side as usize];
    on.once(name, async {
        on.clear_scratch()?;
        let server = on.serve(side, "scratch/server").await?;
        let address = &server.database.address;
        let command = match side {
            Side::Ours => on.node(&format!("import -q --server {address} source/Data.fs")),
            Side::Rival => on.convert(&format!("runzeo/Data.fs {address}")),
        };
        measure(&[server.pid()], expect(command, &copied(on, side))).await
    })
    .await
}

/// Copies the server's database into a new file.
async fn download(on: Target<'_>) -> Cpu {
    on.clear_scratch()?;
    let address = on.address();
    let (name, command) = match on.side {
        Side::Ours => (
            "download",
            on.node(&format!("export -q --server {address} scratch/Data.fs")),
        ),
        Side::Rival => (
            "download from runzeo",
            on.convert(&format!("{address} scratch/Data.fs")),
        ),
    };
    on.once(name, on.measure(expect(command, &copied(on, on.side))))
        .await
}

/// Continues a copy that is up to date.
async fn append(on: Target<'_>) -> Cpu {
    if on.side == Side::Rival {
        repozo(on).await?;
        return offline(
            on.zodb("scripts.repozo -vB -r repozo -f runzeo/Data.fs"),
            "No changes",
        )
        .await;
    }
    on.clear_scratch()?;
    on.copy("source/.", "scratch").await?;
    let command = on.node(&format!(
        "export -q --append --server {} scratch/Data.fs",
        on.address()
    ));
    let text = format!(
        "{} transactions were already present",
        on.data.transactions()
    );
    on.measure(expect(command, &text)).await
}

async fn check(on: Target<'_>) -> Cpu {
    let command = on.node(&format!("check -q --server {}", on.address()));
    let text = format!("{} objects and {} blobs", on.data.objects(), on.data.blobs);
    on.measure(expect(command, &text)).await
}

async fn fsrefs(on: Target<'_>) -> Cpu {
    measure(&[], async {
        let command = on.zodb("scripts.fsrefs runzeo/Data.fs");
        let problems = command::output(command, BENCH_STEP_TIMEOUT).await?;
        ensure!(problems.is_empty(), "fsrefs printed {problems}");
        Ok(())
    })
    .await
}

/// Takes a base backup into `archive`.
async fn archive(on: Target<'_>) -> Cpu {
    let work = async {
        let mut command = archived(on, &format!("archive --source {}", on.feed))?;
        let mut archiver = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut log = BufReader::new(archiver.stderr.take().context("no log")?).lines();
        let completion = async {
            let mut last = String::new();
            while !last.contains("completed a base backup") {
                let Some(line) = log.next_line().await? else {
                    bail!("the archiver exited: {last}");
                };
                last = line;
            }
            Ok(())
        };
        tokio::time::timeout(BENCH_STEP_TIMEOUT, completion).await??;
        Ok(archiver.kill().await?)
    };
    on.once("archive", on.measure(work)).await
}

/// A command on the directory `archive`.
fn archived(on: Target<'_>, arguments: &str) -> Result<Command> {
    let url = on.path("archive");
    fs::create_dir_all(&url)?;
    let mut command = on.node(arguments);
    command.args(["--interface", "zeo", "--url"]).arg(url);
    Ok(command)
}

/// Takes a full backup into `repozo`. Blobs are copied separately, as its users must.
async fn repozo(on: Target<'_>) -> Cpu {
    let work = async {
        fs::create_dir(on.path("repozo"))?;
        expect(
            on.zodb("scripts.repozo -vBF -r repozo -f runzeo/Data.fs"),
            "writing full backup",
        )
        .await?;
        on.copy("runzeo/Data.fs.blobs", "repozo/blobs").await
    };
    on.once("repozo", measure(&[], work)).await
}

async fn restore(on: Target<'_>) -> Cpu {
    on.clear_scratch()?;
    if on.side == Side::Ours {
        archive(on).await?;
        let command = archived(on, "restore --data-dir scratch/node")?;
        return offline(command, &format!("restored transaction {}", on.data.last())).await;
    }
    repozo(on).await?;
    let text = format!(
        "a total of {} bytes",
        on.path("source/Data.fs").metadata()?.len()
    );
    measure(&[], async {
        expect(
            on.zodb("scripts.repozo -vRw -r repozo -o scratch/Data.fs"),
            &text,
        )
        .await?;
        on.copy("repozo/blobs", "scratch").await
    })
    .await
}

async fn verify(on: Target<'_>) -> Cpu {
    if on.side == Side::Rival {
        repozo(on).await?;
        return offline(on.zodb("scripts.repozo -vV -r repozo"), "Verifying").await;
    }
    on.clear_scratch()?;
    archive(on).await?;
    let command = archived(on, "verify --data-dir scratch")?;
    offline(command, &format!("up to transaction {}", on.data.last())).await
}

/// Looks for damage where there is none.
async fn inspect(on: Target<'_>) -> Cpu {
    match on.side {
        Side::Ours => {
            offline(
                on.node("repair --data-dir stopped"),
                "found nothing to salvage",
            )
            .await
        }
        // It prints nothing unless it fails.
        Side::Rival => offline(on.zodb("scripts.fstest runzeo/Data.fs"), "").await,
    }
}

/// Copies this side's stopped database into `scratch/copy`.
async fn copy_stopped(on: Target<'_>) -> Result<()> {
    on.clear_scratch()?;
    on.copy(["stopped", "runzeo"][on.side as usize], "scratch/copy")
        .await
}

/// Recovers a database without its index. The next start counts too, because `repair` may leave the
/// work to it.
async fn salvage(on: Target<'_>) -> Cpu {
    let command = if on.side == Side::Ours {
        copy_stopped(on).await?;
        fs::remove_dir_all(on.path("scratch/copy/engine/index"))?;
        on.node("repair --accept-data-loss --data-dir scratch/copy")
    } else {
        on.clear_scratch()?;
        fs::create_dir(on.path("scratch/copy"))?;
        on.zodb("fsrecover source/Data.fs scratch/copy/Data.fs")
    };
    Ok(offline(command, "").await? + start_copy(on).await?)
}

async fn start(on: Target<'_>) -> Cpu {
    copy_stopped(on).await?;
    start_copy(on).await
}

/// Starts a server on `scratch/copy`, until it has served the last record and become idle.
async fn start_copy(on: Target<'_>) -> Cpu {
    let server = on.serve(on.side, "scratch/copy").await?;
    let (oid, tid) = on.data.revision(on.data.records() - 1);
    let found = server.database.connect().await?.history(oid, 1).await?;
    ensure!(found == [tid], "the last object is at {found:?}");
    Ok(cpu::settle(&[server.pid()]).await?)
}

async fn dry_run(on: Target<'_>) -> Cpu {
    let command = on.node(&format!(
        "pack --dry-run --days 0 --server {}",
        on.address()
    ));
    let text = format!("would remove {} unreachable", on.data.garbage);
    on.measure(expect(command, &text)).await
}
