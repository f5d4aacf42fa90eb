//! Debian's `PostgreSQL` on loopback: a primary that commits once its standby has synced the log.

use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use standby_testkit::free_port;
use tempfile::TempDir;

use standby_e2e::command::{output, poll_until};
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::programs::prebuilt;

/// The user and group `nobody`. The server refuses to run as root.
const UNPRIVILEGED: u32 = 65_534;
/// That user cannot enter root's cache directory.
const PARENT: &str = "/var/tmp";
const SETTINGS: [&str; 4] = [
    "--listen_addresses=127.0.0.1",
    "--unix_socket_directories=",
    "--synchronous_standby_names=*",
    "--shared_buffers=512MB",
];

/// Both servers. Dropping it stops them and removes their data.
pub struct Postgres {
    servers: Vec<Child>,
    programs: PathBuf,
    directory: TempDir,
    /// The primary's connection string.
    pub dsn: String,
}

impl Postgres {
    /// Starts the servers on the same file system as `others`, the other systems' data.
    pub async fn start(others: &Path) -> Result<Self> {
        let programs = prebuilt::postgresql()?;
        let directory = tempfile::tempdir_in(PARENT)?;
        ensure!(
            directory.path().metadata()?.dev() == others.metadata()?.dev(),
            "{PARENT} and {} must be on one file system: set XDG_CACHE_HOME",
            others.display()
        );
        if geteuid().is_root() {
            chown(&directory, Some(UNPRIVILEGED), Some(UNPRIVILEGED))?;
        }
        let port = free_port()?;
        let dsn = format!("host=127.0.0.1 port={port} user=bench dbname=postgres");
        let mut pair = Self {
            servers: Vec::new(),
            programs,
            directory,
            dsn,
        };
        pair.run(
            "initdb",
            &[
                "--username=bench",
                "--auth=trust",
                "--no-locale",
                "--encoding=UTF8",
                "primary",
            ],
        )
        .await?;
        pair.serve("primary", port)?;
        pair.await_row("SELECT 1").await?;
        pair.run(
            "pg_basebackup",
            &[
                "--dbname",
                &pair.dsn,
                "--pgdata=standby",
                "--write-recovery-conf",
                "--checkpoint=fast",
            ],
        )
        .await?;
        pair.serve("standby", free_port()?)?;
        pair.await_row("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
            .await?;
        Ok(pair)
    }

    /// The parents of all server processes.
    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Child::id).collect()
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command
            .args(arguments)
            .current_dir(&self.directory)
            .env_clear();
        if geteuid().is_root() {
            command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        command
    }

    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        Ok(output(self.command(program, arguments).into(), COMMAND_TIMEOUT).await?)
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    fn serve(&mut self, data: &str, port: u16) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let mut command = self.command("postgres", &["-D", data, "-p", &port.to_string()]);
        self.servers
            .push(command.args(SETTINGS).stderr(log).spawn()?);
        Ok(())
    }

    async fn await_row(&self, query: &str) -> Result<()> {
        let found = poll_until(query, COMMAND_TIMEOUT, async || {
            match self.run("psql", &["-XAt", "-c", query, &self.dsn]).await {
                Ok(rows) if !rows.trim().is_empty() => Ok(()),
                _ => Err(std::fs::read_to_string(self.log()).unwrap_or_default()),
            }
        });
        Ok(found.await?)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // Unlike SIGKILL, this stops the children too. Both calls fail only after an exit.
            let _ = kill_process(Pid::from_child(server), Signal::QUIT);
            let _ = server.wait();
        }
    }
}
