//! One database in the forms that the rows need, and a row's access to one side of it.
//!
//! | Path | Contents |
//! |---|---|
//! | `source/Data.fs` | The database as a file that no server has open |
//! | `stopped` | A data directory that no node has open |
//! | `node`, `runzeo/Data.fs` | The data of the running servers |
//! | `scratch` | What one measurement writes |

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use standby_e2e::command;
use standby_e2e::limits::BENCH_STEP_TIMEOUT;
use standby_venv::Venv;
use standby_zeo_transfer::Client;
use tempfile::TempDir;
use tokio::process::Command;

use super::shapes::{Data, Shape};
use super::{Cpu, unexpected};
use crate::features::{Context, Side, Size, cpu};
use crate::zeo::servers::{ServerProcess, free_address, venv};

/// The transactions that `runzeo` keeps for `getInvalidations`. By default, it would refuse after 100.
pub const INVALIDATION_QUEUE: usize = 1_000;

pub struct Fixture {
    pub data: Data,
    /// The address of the node's feed port.
    pub feed: String,
    size: Size,
    /// By side.
    servers: Vec<ServerProcess>,
    node: PathBuf,
    venv: Venv,
    shared: RefCell<BTreeMap<&'static str, Duration>>,
    /// The last field, so that the servers are killed before it is removed.
    directory: TempDir,
}

impl Fixture {
    pub async fn new(context: &Context<'_>, shape: Shape, size: Size) -> Result<Self> {
        let mut fixture = Self {
            data: shape.at(size),
            feed: free_address()?,
            size,
            servers: Vec::new(),
            node: context.node.to_owned(),
            venv: venv()?,
            shared: RefCell::default(),
            directory: tempfile::tempdir_in(context.directory)?,
        };
        fixture.data.write(&fixture.path("source/Data.fs"))?;
        let import = fixture.node("import -q --data-dir stopped source/Data.fs");
        expect(import, &fixture.data.last().to_string()).await?;
        fixture.copy("stopped", "node").await?;
        fixture.copy("source", "runzeo").await?;
        let flags = ["--feed-listen", &fixture.feed];
        let ours =
            ServerProcess::standalone_with(context.node, &fixture.path("node"), &flags).await?;
        fixture.servers = vec![ours, fixture.serve(Side::Rival, "runzeo").await?];
        for server in &fixture.servers {
            server.database.allocate(fixture.data.objects());
        }
        Ok(fixture)
    }

    pub fn target(&self, side: Side) -> Target<'_> {
        Target {
            fixture: self,
            side,
            server: &self.servers[side as usize],
        }
    }

    /// The amount at this size, given the amount at the large size.
    pub fn scaled(&self, large: usize) -> u64 {
        self.size.of(large) as u64
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Empties `scratch`.
    pub fn clear_scratch(&self) -> Result<()> {
        let scratch = self.path("scratch");
        if scratch.exists() {
            fs::remove_dir_all(&scratch)?;
        }
        Ok(fs::create_dir(scratch)?)
    }

    /// Starts another server on a directory.
    pub async fn serve(&self, side: Side, directory: &str) -> Result<ServerProcess> {
        let directory = self.path(directory);
        fs::create_dir_all(&directory)?;
        let queue = format!("invalidation-queue-size {INVALIDATION_QUEUE}");
        Ok(match side {
            Side::Ours => ServerProcess::standalone(&self.node, &directory).await?,
            Side::Rival => {
                ServerProcess::stock_with(&directory, &queue, "blob-dir Data.fs.blobs").await?
            }
        })
    }

    /// Runs a measurement that several rows need only once.
    pub async fn once(&self, name: &'static str, measure: impl Future<Output = Cpu>) -> Cpu {
        if let Some(&cpu) = self.shared.borrow().get(name) {
            return Ok(cpu);
        }
        let cpu = measure.await?;
        self.shared.borrow_mut().insert(name, cpu);
        Ok(cpu)
    }

    /// A command in the fixture's directory. Its `arguments` are separated by spaces.
    fn command(&self, program: impl AsRef<OsStr>, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace());
        command.current_dir(&self.directory);
        command
    }

    pub fn node(&self, arguments: &str) -> Command {
        self.command(&self.node, arguments)
    }

    /// Runs a module of ZODB.
    pub fn zodb(&self, arguments: &str) -> Command {
        self.command(self.venv.bin("python"), &format!("-m ZODB.{arguments}"))
    }

    /// Runs `convert.py`.
    pub fn convert(&self, arguments: &str) -> Command {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/features/zeo/convert.py");
        let mut command = self.command(self.venv.bin("python"), "");
        command.arg(script).args(arguments.split_whitespace());
        command
    }

    pub async fn copy(&self, from: &str, to: &str) -> Result<()> {
        expect(self.command("cp", &format!("-a {from} {to}")), "").await
    }
}

/// A fixture as one side sees it.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    fixture: &'a Fixture,
    pub side: Side,
    pub server: &'a ServerProcess,
}

impl Deref for Target<'_> {
    type Target = Fixture;

    fn deref(&self) -> &Fixture {
        self.fixture
    }
}

impl Target<'_> {
    pub fn address(&self) -> &str {
        &self.server.database.address
    }

    pub async fn connect(&self) -> Result<Client> {
        Ok(self.server.database.connect().await?)
    }

    /// The CPU time of this side's server, and of the commands that `work` runs.
    pub async fn measure(&self, work: impl Future<Output = Result<()>>) -> Cpu {
        measure(&[self.server.pid()], work).await
    }
}

/// The CPU time of `servers`, and of the commands that `work` runs.
pub async fn measure(servers: &[u32], work: impl Future<Output = Result<()>>) -> Cpu {
    let work = Box::pin(async { work.await.map_err(unexpected) });
    Ok(cpu::of_work(servers, work).await?)
}

/// Runs a command that must succeed and print `text`.
pub async fn expect(mut command: Command, text: &str) -> Result<()> {
    let output = command::run_unchecked(&mut command, BENCH_STEP_TIMEOUT).await?;
    let printed = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    ensure!(
        output.status.success() && printed.contains(text),
        "`{}` should succeed and print {text:?}, but ended with {} and printed: {printed}",
        command::display(&command),
        output.status
    );
    Ok(())
}
