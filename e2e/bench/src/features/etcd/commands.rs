//! The node's commands and the plugin's verbs, beside etcd's tools.
//!
//! `etcdutl snapshot restore` only copies a file, and etcd reads the records when it starts. So a
//! command that fills a data directory is timed together with the first start on it.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use etcd_client::{Client, TxnOp};
use standby_e2e::command::{self, poll_until};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_rewind::etcd::{Direction, Etcd, Keys, Request, Source};
use standby_rewind::{Display, Primary, Socket};
use standby_testkit::{ClusterSpec, LoopbackCluster, http};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::shapes::{Data, PREFIX};
use super::watches::{open, prefix, receive};
use super::{CALLS, Run, Side, Site, count, cpu, each, expect, fill, key, put, value};
use crate::etcd::scale::server::{Launcher, Server};
use crate::failed;

/// A program and its arguments. The program `standby-node` is the one under test.
type Line<'a> = &'a [&'a str];

impl Run<'_> {
    fn command(&self, line: Line<'_>) -> Command {
        let mut command = Command::new(match line[0] {
            "standby-node" => self.context.node.to_owned(),
            tool => self.programs.path(tool),
        });
        command.args(&line[1..]).kill_on_drop(true);
        command
    }

    /// Runs this side's commands.
    async fn execute(&self, ours: &[Line<'_>], rival: &[Line<'_>]) -> Result<()> {
        for line in if self.side == Side::Ours { ours } else { rival } {
            command::output(self.command(line), COMMAND_TIMEOUT).await?;
        }
        Ok(())
    }

    fn spawn(&self, line: Line<'_>, log: &Path) -> Result<Child> {
        let log = std::fs::File::create(log).map_err(Error::file("create", log))?;
        let mut command = self.command(line);
        Ok(command.stdout(Stdio::null()).stderr(log).spawn()?)
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// The commands on the data of one shape.
pub(super) struct Commands<'a> {
    pub run: Run<'a>,
    pub data: &'a Data,
    pub directory: &'a Path,
    pub snapshot: &'a Path,
}

impl Commands<'_> {
    /// The commands that copy a running server's data, or read such a copy.
    pub async fn copies(&self, site: &Site<'_>, feed: &str) -> Result<()> {
        let (run, work, url) = (self.run, self.data.work, &*site.server.url);
        let [archive, saved, scratch] =
            ["archive", "saved.db", "scratch"].map(|name| text(&self.directory.join(name)));
        let snapshot = &text(self.snapshot);
        let save: Line = &["etcdctl", "--endpoints", url, "snapshot", "save", &saved];
        let restore = ["etcdutl", "snapshot", "restore", snapshot];

        if ["archive", "restore", "verify"]
            .iter()
            .any(|name| run.wants(name))
        {
            site.step("archive", work, async || match run.side {
                Side::Ours => self.archive(&archive, feed).await,
                Side::Rival => run.execute(&[], &[save]).await,
            })
            .await?;
        }
        let node = "standby-node";
        #[rustfmt::skip]
        let rows: [(_, Line, &[Line]); 3] = [
            ("import", &[node, "import", snapshot], &[]),
            ("restore", &[node, "restore", "--url", &archive], &[]),
            ("restore-running", &[node, "restore", "--etcd-endpoints", url], &[save]),
        ];
        for (name, ours, first) in rows {
            let measure = async || self.fill_and_start(site, ours, (first, &restore)).await;
            run.row(name, work, measure).await;
        }
        let verify: Line = &[node, "verify", "--url", &archive, "--data-dir", &scratch];
        let restore = [&restore[..], &["--data-dir", &scratch]].concat();
        let hash: Line = &["etcdutl", "hashkv", &format!("{scratch}/member/snap/db")];
        let measure = async || cpu::of_work(&[], run.execute(&[verify], &[&restore, hash])).await;
        run.row("verify", work, measure).await;
        Ok(())
    }

    /// Runs an archiver until it has taken a base backup.
    async fn archive(&self, url: &str, feed: &str) -> Result<()> {
        std::fs::create_dir(url).map_err(Error::file("create", url))?;
        let log = self.directory.join("archiver.log");
        let line = ["standby-node", "archive", "--url", url, "--source", feed];
        let mut archiver = self.run.spawn(&line, &log)?;
        poll_until("a base backup", COMMAND_TIMEOUT, async || {
            let log = std::fs::read_to_string(&log).unwrap_or_default();
            log.contains("completed a base backup")
                .then_some(())
                .ok_or(log)
        })
        .await?;
        Ok(archiver.kill().await?)
    }

    async fn fill_and_start(
        &self,
        site: &Site<'_>,
        ours: Line<'_>,
        (first, rival): (&[Line<'_>], Line<'_>),
    ) -> Result<Duration> {
        let mut server = self.run.launcher.start().await?;
        server.kill().await?;
        let data = text(&server.data_dir());
        std::fs::remove_dir_all(&data).map_err(Error::file("remove", &data))?;
        // etcd's tool keeps the history too.
        let ours = [ours, &["--revisions=keep", "--data-dir", &data]].concat();
        let rival = [rival, &["--data-dir", &data]].concat();
        let (ours, rival) = ([&*ours], [first, &[&*rival]].concat());
        let filled = cpu::of_work(&[site.server.pid()], self.run.execute(&ours, &rival)).await?;
        Ok(filled + self.start(&mut server).await?)
    }

    /// Starts a stopped server, and returns its CPU time until it is idle.
    async fn start(&self, server: &mut Server) -> Result<Duration> {
        server.launch()?;
        server.await_read().await?;
        let started = cpu::settle(&[server.pid()]).await?;
        expect(
            count(&server.client().await?, PREFIX).await?,
            self.data.keys,
        )?;
        Ok(started)
    }

    /// Kills the server, checks its files, and starts it again.
    pub async fn stopped(&self, server: &mut Server) -> Result<()> {
        let (run, work) = (self.run, self.data.work);
        server.kill().await?;
        let data = text(&server.data_dir());
        let repair: Line = &["standby-node", "repair", "--data-dir", &data];
        let hash: Line = &["etcdutl", "hashkv", &format!("{data}/member/snap/db")];
        let measure = async || cpu::of_work(&[], run.execute(&[repair], &[hash])).await;
        run.row("repair-intact", work, measure).await;
        let started = self.start(server).await?;
        run.row("start-after-kill", work, async || Ok(started))
            .await;
        Ok(())
    }
}

pub(super) async fn verbs(site: &Site<'_>) -> Result<()> {
    let parent = site.run.context.directory;
    let directory = tempfile::tempdir_in(parent);
    let directory = directory.map_err(Error::file("create a directory in", parent))?;
    Box::pin(rewind(site, &directory.path().join("rewind"))).await?;
    if site.run.side == Side::Ours {
        site.once("top", "1,000 puts meanwhile", async || top(site).await)
            .await;
    }
    let run = site.run;
    run.row("scrub", "30,000 keys", async || scrub(site).await)
        .await;
    let measure = async || Box::pin(mirror(run, directory.path())).await;
    run.row("mirror", "1,000 puts", measure).await;
    Ok(())
}

struct Address<'a>(&'a str);

impl Primary for Address<'_> {
    async fn connect(&mut self) -> io::Result<Box<dyn Socket>> {
        let socket = TcpStream::connect(self.0).await?;
        socket.set_nodelay(true)?;
        Ok(Box::new(socket))
    }
}

/// The library needs only the JSON gateway, so the rival is the same rewind of an etcd.
async fn rewind(site: &Site<'_>, file: &Path) -> Result<()> {
    let (keys, work) = (site.scaled(3_000), "3,000 keys");
    let target = site.fill("/rewind/", keys).await?;
    let overwrite = |at| TxnOp::put(key("/rewind/", at), value(at + 1, 256), None);
    fill(&site.client, 0..keys, 100, overwrite).await?;
    let display = Display {
        rows: 20,
        quiet: true,
    };
    let etcd = || Etcd::new(Address(site.address()), None, display);
    let request = |file| Request {
        keys: Keys::Prefix(b"/rewind/".to_vec()),
        source: Source::Revision(target),
        missing_only: false,
        file,
    };
    let is_whole = |changed| expect(usize::try_from(changed)?, keys);
    let preview = async || is_whole(etcd().compare(request(None)).await?.preview().changed());
    site.read("rewind-preview", work, preview).await;
    site.step("rewind-apply", work, async || {
        let mut etcd = etcd();
        let plan = etcd.compare(request(Some(file))).await?;
        is_whole(etcd.apply(plan).await?.changed())
    })
    .await?;
    site.once("rewind-undo", work, async || {
        let mut etcd = etcd();
        let plan = etcd.reopen(file, Direction::Undo).await?;
        is_whole(etcd.apply(plan).await?.changed())
    })
    .await;
    Ok(())
}

/// Puts keys one by one, each with a prefix of its own.
async fn put_each(client: &Client, puts: usize) -> Result<()> {
    each(puts, async |at| {
        let key = format!("{}/key", key(PREFIX, at));
        let put = client.kv_client().put(key, value(at, 256), None).await;
        Ok(put?.header().is_some())
    })
    .await
}

async fn top(site: &Site<'_>) -> Result<()> {
    let report = http::get(site.address(), "/standby/top?millis=1500");
    let (report, written) = tokio::join!(report, put_each(&site.client, site.scaled(CALLS)));
    written?;
    let report = report.map_err(failed("run top"))?;
    ensure(report.contains("Put"), || {
        format!("{report} lacks the puts")
    })
}

/// Only a node of a cluster scrubs. The rival is `HashKV`, with which etcd looks for damage.
async fn scrub(site: &Site<'_>) -> Result<Duration> {
    let keys = site.scaled(30_000);
    if site.run.side == Side::Rival {
        site.fill("/scrub/", keys).await?;
        return site
            .measure(async || Ok(site.client().hash_kv(0).await?))
            .await;
    }
    let context = site.run.context;
    let cluster = LoopbackCluster::start(context.node, 1, Some(context.directory)).await;
    let mut cluster = cluster.map_err(failed("start a cluster"))?;
    fill(&cluster.client(0).await, 0..keys, 100, |at| {
        put("/scrub/", at, None)
    })
    .await?;
    let node = [cluster.node(0).pid().unwrap_or_default()];
    cpu::of_work(&node, async {
        let reports = cluster.scrub("bench", 1 << 30).await;
        let reports = reports.map_err(failed("scrub"))?;
        let is_clean = reports.iter().any(|report| report.last_clean_unix > 0);
        ensure(is_clean, || format!("the pass was not clean: {reports:?}"))
    })
    .await
}

/// Follows an etcd's writes, beside `etcdctl make-mirror`. The source's CPU time does not count.
async fn mirror(run: Run<'_>, directory: &Path) -> Result<Duration> {
    let (context, etcd) = (run.context, run.programs.path("etcd"));
    let etcd = Launcher::etcd(&etcd, directory);
    let source = etcd.start().await?;
    let writer = source.client().await?;
    let puts = run.size.of(CALLS);
    let follow = async |target: Client| {
        let mut copied = open(&target, PREFIX, prefix()).await?;
        put_each(&writer, puts).await?;
        receive(&mut copied, puts).await
    };
    if run.side == Side::Rival {
        let target = etcd.start().await?;
        let work = Box::pin(async {
            let line = [
                "etcdctl",
                "--endpoints",
                &source.url,
                "make-mirror",
                "--rev=1",
                &target.url,
            ];
            let mut mirror = run.spawn(&line, &directory.join("mirror.log"))?;
            follow(target.client().await?).await?;
            Ok(mirror.kill().await?)
        });
        return cpu::of_work(&[target.pid()], work).await;
    }
    let data = directory.join("mirrored");
    let flags = [format!("--etcd-endpoints={}", source.url)];
    let identity = ["--follow", "--cluster-id=loopback", "--name=node-0"];
    let restore = [
        "standby-node",
        "restore",
        &flags[0],
        "--data-dir",
        &text(&data),
    ];
    let restore = [&restore[..], &identity, &["--revisions=keep"]].concat();
    run.execute(&[&restore], &[]).await?;
    let spec = ClusterSpec {
        nodes: 1,
        parent: Some(directory),
        client_tls: &["disabled"],
        restored: Some(&data),
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(context.node, spec).await;
    let cluster = cluster.map_err(failed("start a cluster"))?;
    let work = Box::pin(async {
        let mirror = cluster.start_mirror(&flags).await;
        let mut mirror = mirror.map_err(failed("start the mirror"))?;
        follow(cluster.client(0).await).await?;
        mirror.kill().await.map_err(failed("stop the mirror"))
    });
    cpu::of_work(&[cluster.node(0).pid().unwrap_or_default()], work).await
}
