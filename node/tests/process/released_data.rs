//! Every build must read the data directories and archives that released builds wrote, whole.
//!
//! The fixtures in `tests/released_data` come from the `write_data_fixture` example, and are never
//! regenerated.

mod support;

use std::fs::DirEntry;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use etcd_client::{Client, ConnectOptions};
use standby_store::disk::disk_space;
use standby_store::engine::FjallEngine;
use standby_store::log::{Log, LogOptions};
use standby_testkit::{Interface, Polling, Tmpfs};
use support::{Build, FOLLOWER, Node, PASSWORD, STANDALONE, output};
use tempfile::TempDir;

struct Fixture {
    name: String,
    interface: Interface,
    node: &'static str,
}

impl Fixture {
    fn new(name: &str) -> Self {
        let (interface, node) = match name.split_once('/') {
            Some((_, "zeo")) => (Interface::Zeo, STANDALONE),
            Some((_, "migrated")) => (Interface::Etcd, FOLLOWER),
            _ => (Interface::Etcd, STANDALONE),
        };
        Self {
            name: name.to_owned(),
            interface,
            node,
        }
    }

    fn build(&self) -> Build<'static> {
        Build {
            binary: Path::new(env!("CARGO_BIN_EXE_standby-node")),
            interface: self.interface,
            node: self.node,
        }
    }

    fn path(&self, file: &str) -> String {
        format!(
            "{}/tests/released_data/{}/{file}",
            env!("CARGO_MANIFEST_DIR"),
            self.name
        )
    }

    fn contents(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.path("contents.txt"))?)
    }

    fn unpack(&self, file: &str) -> Result<TempDir> {
        let directory = tempfile::tempdir()?;
        output(
            Command::new("tar")
                .args(["-xzf", &self.path(file)])
                .current_dir(&directory),
        )?;
        Ok(directory)
    }

    /// Opens the volume, writes to it, and restarts.
    async fn check_volume(&self) -> Result<(TempDir, Node)> {
        let volume = self.unpack("data.tar.gz")?;
        let node = Node::start(self.build(), volume.path())?;
        assert_eq!(node.contents().await?, self.contents()?);
        // Rebuilding the state from the log would give the same contents and hide an unreadable engine.
        assert!(!volume.path().join("engine.damaged").exists());

        match self.interface {
            Interface::Etcd => drop(
                node.client()
                    .await?
                    .put("written", "by this build", None)
                    .await?,
            ),
            Interface::Zeo => drop(node.run_zeo_client("write_more")?),
        }
        let after_write = node.contents().await?;
        assert!(after_write.contains("by this build"));
        drop(node.process);
        let node = Node::start(self.build(), volume.path())?;
        assert_eq!(node.contents().await?, after_write);
        assert_eq!(
            FjallEngine::has_segments(&volume.path().join("engine")),
            self.interface == Interface::Etcd
        );
        let state = std::fs::read_to_string(volume.path().join("state"))?;
        assert!(state.contains("\"level\":5"), "{state}");
        Ok((volume, node))
    }

    /// Restores the archive, continues it from `node`, and verifies it.
    async fn check_archive(&self, node: &Node) -> Result<()> {
        let build = self.build();
        let backups = self.unpack("backups.tar.gz")?;
        assert_eq!(
            build.restored_contents(backups.path()).await?,
            self.contents()?
        );
        // Run standalone, a cluster's volume would start an archive of its own.
        if self.node == STANDALONE {
            build.archive(node, backups.path()).await?;
        }
        let mut verify = build.on_archive("verify", backups.path());
        output(verify.arg("--data-dir").arg(backups.path().join("scratch"))).map(drop)
    }

    async fn check_volume_and_archive(&self) -> Result<(TempDir, Node)> {
        let (volume, node) = self.check_volume().await?;
        self.check_archive(&node).await?;
        Ok((volume, node))
    }

    /// Also logs in with a stored password.
    async fn check_with_users(&self) -> Result<()> {
        let (_volume, node) = self.check_volume_and_archive().await?;
        node.client().await?.auth_enable().await?;
        for (password, is_right) in [(PASSWORD, true), ("wrong", false)] {
            let login = ConnectOptions::new().with_user("root", password);
            assert_eq!(
                Client::connect([&node.address], Some(login)).await.is_ok(),
                is_right
            );
        }
        Ok(())
    }
}

/// One test for each fixture of each release. The kinds are those that the example writes.
macro_rules! fixtures {
    ($($release:ident: $($kind:ident)+;)+) => {$(
        mod $release {$(
            #[tokio::test]
            async fn $kind() -> anyhow::Result<()> {
                let commit = stringify!($release).trim_start_matches("whole_");
                super::check(commit, stringify!($kind)).await
            }
        )+}
    )+};
}

fixtures! {
    whole_8fe2bd9: etcd zeo;
    whole_a22bd781: etcd zeo migrated;
    whole_e34420d0: etcd zeo migrated;
    whole_97086183: etcd zeo migrated;
    whole_29cbea08: etcd zeo migrated;
    whole_ee839989: etcd zeo migrated;
    whole_8d1a5671: etcd zeo migrated;
    whole_93012826: etcd zeo migrated;
    whole_322b914f: etcd zeo migrated tables;
    whole_e625def4: etcd zeo migrated;
}

async fn check(commit: &str, kind: &str) -> Result<()> {
    let fixture = Fixture::new(&format!("{commit}/{kind}"));
    match kind {
        "zeo" => fixture.check_volume_and_archive().await.map(drop),
        "tables" => fixture.check_volume().await.map(drop),
        _ => fixture.check_with_users().await,
    }
}

#[tokio::test]
async fn the_data_directory_of_14e06c0_opens_whole_and_accepts_writes() -> Result<()> {
    Fixture::new("14e06c0").check_volume().await.map(drop)
}

#[tokio::test]
async fn tables_on_a_nearly_full_disk_stay_until_it_has_the_missing_bytes() -> Result<()> {
    const FREE_BYTES: u64 = 16 << 20;
    let fixture = Fixture::new("322b914f/tables");
    let disk = Tmpfs::mount(448);
    let volume = disk.path().join("volume");
    let unpacked = fixture.unpack("data.tar.gz")?;
    output(
        Command::new("cp")
            .arg("-a")
            .arg(unpacked.path())
            .arg(&volume),
    )?;
    let filler = std::fs::File::create(disk.path().join("filler"))?;
    let filler_bytes = disk_space(disk.path())?.free_bytes - FREE_BYTES;
    rustix::fs::fallocate(
        &filler,
        rustix::fs::FallocateFlags::empty(),
        0,
        filler_bytes,
    )?;

    let refused = Command::new(fixture.build().binary)
        .args(["--standalone", "--client-listen=127.0.0.1:0", "--data-dir"])
        .arg(&volume)
        .output()?;
    let log = String::from_utf8(refused.stderr)?;
    assert!(!refused.status.success(), "{log}");
    let lacks = "cannot copy the tables into segments: the disk lacks ";
    let (_, rest) = log.split_once(lacks).context(log.clone())?;
    let missing_bytes: u64 = rest.split(' ').next().context("a number")?.parse()?;
    // fjall rewrites its own files whenever it opens them.
    let mut compare = Command::new("diff");
    output(
        compare
            .args(["-rq", "-x", "1", "-x", "lock"])
            .arg(unpacked.path())
            .arg(&volume),
    )?;
    assert!(!FjallEngine::has_segments(&volume.join("engine")));

    // The files that fjall rewrites differ by a few pages from one start to the next.
    filler.set_len(filler_bytes - missing_bytes - (1 << 20))?;
    let node = Node::start_with(fixture.build(), &volume, &["--format-level=1"])?;
    Polling::new(Duration::from_mins(1), 20)
        .until("the copy", async || {
            FjallEngine::has_segments(&volume.join("engine"))
        })
        .await?;
    filler.set_len(0)?;
    assert_eq!(node.contents().await?, fixture.contents()?);
    assert!(!volume.join("engine.damaged").exists());
    Ok(())
}

#[test]
fn the_fixtures_cover_every_layout_of_etcd() -> Result<()> {
    let volume = |name| Fixture::new(name).unpack("data.tar.gz");
    let hints = volume("a22bd781/etcd")?;
    assert!(hints.path().join("engine/1/hints").read_dir()?.count() > 0);
    for (name, has_segments) in [("e34420d0/etcd", true), ("322b914f/tables", false)] {
        let volume = volume(name)?;
        let found = FjallEngine::has_segments(&volume.path().join("engine"));
        assert_eq!(found, has_segments, "{name}");
    }
    Ok(())
}

/// A build ignores a sync mark that it cannot read, so only a loss shows that it reads this one.
#[test]
fn the_sync_mark_of_97086183_reveals_a_lost_newest_segment() -> Result<()> {
    for has_mark in [true, false] {
        let volume = Fixture::new("97086183/etcd").unpack("data.tar.gz")?;
        let log = volume.path().join("log");
        let files: Vec<_> = log.read_dir()?.collect::<Result<_, _>>()?;
        let paths = files.iter().map(DirEntry::path);
        let segments = paths.filter(|path| path.extension().is_some_and(|kind| kind == "segment"));
        std::fs::remove_file(segments.max().context("no segment")?)?;
        if !has_mark {
            std::fs::remove_file(log.join(".synced"))?;
        }
        let options = LogOptions {
            segment_bytes: 4 << 20,
            ..LogOptions::default()
        };
        let (_, _, recovered) = Log::open(&log, options)?;
        assert_eq!(recovered.damaged.is_some(), has_mark);
    }
    Ok(())
}
