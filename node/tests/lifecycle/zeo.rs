//! A ZEO client, and the calls to `oracle.py`.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use standby_rewind::zeo as rewind;
use standby_testkit::Interface;
use standby_venv::Venv;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientOptions};

use crate::database::{Contents, Database, Errors, FLOOD_MIB, Source};
use crate::process::{copy, in_time, node, outcome, pause, run};
use crate::rewind::{Address, DISPLAY};

pub struct Zeo {
    /// The process of `oracle.py`, which exits when its input closes.
    oracle: RefCell<Child>,
}

impl Zeo {
    pub fn start() -> Result<Self> {
        let mut python = Venv::zeo()?.python();
        python.args(["-c", include_str!("oracle.py")]);
        let child = python
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        Ok(Self {
            oracle: RefCell::new(child),
        })
    }

    /// Calls the oracle. This needs no timeout, because the oracle limits the duration of each call.
    fn call<T: DeserializeOwned>(&self, call: &Value) -> Result<T> {
        let mut child = self.oracle.borrow_mut();
        let mut reply = String::new();
        let input = child.stdin.as_mut().context("no pipe")?;
        input.write_all(format!("{call}\n").as_bytes())?;
        BufReader::new(child.stdout.as_mut().context("no pipe")?).read_line(&mut reply)?;
        let reply: Result<T, String> = serde_json::from_str(&reply).context("the oracle exited")?;
        reply.map_err(anyhow::Error::msg)
    }
}

async fn connect(address: &str) -> Result<Client> {
    Ok(Client::connect(address, &ClientOptions::default()).await?)
}

/// Describes an object as the oracle does. The oracle's own stock client cannot be used here, because
/// it would wait for a node that has exited.
async fn describe(
    address: &str,
    client: &mut Option<Client>,
    key: &str,
    mark: Option<u64>,
) -> Result<String> {
    let options = ClientOptions {
        read_only: true,
        ..ClientOptions::default()
    };
    let client = match client {
        Some(client) => client,
        None => client.insert(Client::connect(address, &options).await?),
    };
    let oid = Oid(key.parse()?);
    let before = mark.map_or(Tid::MAX, |mark| Tid(mark + 1));
    let revision = match client.load_before(oid, before).await {
        Err(error) if error.is("POSKeyError") => None,
        result => result?,
    };
    let Some(revision) = revision else {
        return Ok("missing".to_owned());
    };
    let mut data = revision.data.to_vec();
    if String::from_utf8_lossy(&data).contains("ZODB.blob") {
        client.load_blob(oid, revision.start, &mut data).await?;
    }
    let mut crc = flate2::Crc::new();
    crc.update(&data);
    Ok(format!(
        "tid {:016x}, CRC {:x}",
        revision.start.0,
        crc.sum()
    ))
}

/// Imports `Data.fs`, or follows a copy that gets its second half once the import has caught up.
pub async fn import(dir: &Path, address: &str, follows: bool) -> Result<()> {
    let mut command = node(dir);
    command.args([
        "import",
        "-q",
        "--blob-dir=Data.fs.blobs",
        "--server",
        address,
    ]);
    if !follows {
        return run(command.arg("Data.fs")).await;
    }
    let whole = fs::read(dir.join("Data.fs"))?;
    let live = dir.join("Live.fs");
    let log = dir.join("follow.log");
    if !live.exists() {
        fs::write(&live, &whole[..4])?;
        while commit_next(&whole, &live)? < whole.len() / 2 {}
    }
    command.args(["Live.fs", "--follow"]).stdout(Stdio::null());
    let mut child = command.stderr(File::create(&log)?).spawn()?;
    while child.try_wait()?.is_none() {
        if fs::read_to_string(&log)?.contains("caught up")
            && commit_next(&whole, &live)? == whole.len()
        {
            let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
            kill_process(pid.context("no process")?, Signal::USR1)?;
            break;
        }
        pause(50).await;
    }
    let mut output = child.wait_with_output().await?;
    output.stderr = fs::read(log)?;
    outcome(&output)
}

/// Votes and finishes the next transaction of `whole` as FileStorage does. Returns the new size.
fn commit_next(whole: &[u8], live: &Path) -> Result<usize> {
    const STATUS: usize = 16;
    let file = File::options().write(true).open(live)?;
    let start = usize::try_from(file.metadata()?.len())?;
    let Some(length) = whole.get(start + 8..start + STATUS) else {
        return Ok(start);
    };
    let end = start + usize::from_be_bytes(length.try_into()?) + 8;
    let mut voted = whole[start..end].to_vec();
    let status = std::mem::replace(&mut voted[STATUS], b'c');
    file.write_all_at(&voted, start as u64)?;
    file.write_all_at(&[status], (start + STATUS) as u64)?;
    Ok(end)
}

impl Database for Zeo {
    const INTERFACE: Interface = Interface::Zeo;
    const SCHEDULE_FLAG: &str = "--zeo-pack-schedule=* * * * *";
    /// Each object's oid, serial, record and blob.
    type Write = Vec<(u64, u64, Vec<u8>, Option<String>)>;

    fn mark_flag(mark: u64) -> String {
        format!("--tid={}", Tid(mark))
    }

    fn reset(&self, dir: &Path, seed: u64) -> Result<Vec<(u64, Contents)>> {
        self.call(&json!(["reset", dir, seed]))
    }

    fn draw(&self, rng: &mut StdRng) -> Result<Self::Write> {
        self.call(&json!(["draw", rng.random::<u64>()]))
    }

    async fn send(address: &str, write: &Self::Write) -> Result<u64> {
        let mut client = connect(address).await?;
        // If the first object already has its new record, an earlier attempt has committed.
        let (guard, _, written, _) = &write[0];
        if let Some(current) = client
            .load(Oid(*guard))
            .await?
            .filter(|record| record.data == *written)
        {
            return Ok(current.start.0);
        }
        let id = client.begin();
        for (oid, serial, data, blob) in write {
            let store = (Oid(*oid), Tid(*serial), &data[..]);
            match blob {
                Some(blob) => _ = client.store_blob(id, store, blob.as_bytes()).await?,
                None => client.store(id, store),
            }
        }
        client.vote(id).await?;
        Ok(client.finish(id).await?.0)
    }

    fn apply(&self, write: Self::Write, mark: u64) -> Result<Contents> {
        self.call(&json!(["apply", write, mark]))
    }

    fn rewind_write(&self, mark: u64) -> Result<Option<Self::Write>> {
        let write: Self::Write = self.call(&json!(["rewind", mark]))?;
        Ok(Some(write).filter(|write| !write.is_empty()))
    }

    async fn rewind(primary: Address<'_>, mark: u64, _: &Path) -> Result<Option<u64>> {
        let storage = "1".to_owned();
        let source = rewind::Source::Tid(mark);
        let options = rewind::Options {
            apply: true,
            skip_check: false,
            allow_unrelated: false,
            display: DISPLAY,
        };
        let report = rewind::rewind(rewind::Zeo { primary, storage }, source, options).await?;
        Ok(report
            .after
            .map(|tid| u64::from_str_radix(&tid[2..], 16))
            .transpose()?)
    }

    fn roll_back(&self, mark: u64) -> Result<()> {
        self.call(&json!(["roll_back", mark]))
    }

    fn pack_mark(_: u64, unix_ms: u64) -> u64 {
        Tid::from_unix(Duration::from_millis(unix_ms).as_secs_f64()).0
    }

    async fn pack(address: &str, mark: u64) -> Result<()> {
        // A time in seconds is coarser than a tid, and must not be rounded up.
        let time = Tid(mark).to_unix() - 0.001;
        connect(address).await?.call("pack", (time, true)).await?;
        Ok(())
    }

    async fn flood(address: &str) -> Result<()> {
        let mut client = connect(address).await?;
        let id = client.begin();
        let blob = vec![0; FLOOD_MIB << 20];
        client
            .store_blob(id, (Oid(1 << 32), Tid::ZERO, b"N.N."), &blob[..])
            .await?;
        Ok(client.abort(id).await?)
    }

    /// Appends to a new export, or to a copy of the previous one if that was new.
    async fn export(address: &str, dir: &Path) -> Result<Source> {
        let server = format!("--server={address}");
        let export = ["export", "-q", "Data.fs", "--allow-incomplete", &server];
        let link = dir.with_file_name("exported");
        let previous = fs::read_link(&link);
        if let Ok(previous) = &previous {
            fs::remove_file(&link)?;
            copy(previous, dir).await?;
        } else {
            run(node(dir).args(export)).await?;
            pause(100).await;
        }
        run(node(dir).args(export).arg("--append")).await?;
        if previous.is_err() && !link.exists() {
            symlink(dir, link)?;
        }
        Ok(Source::FileStorage(dir.to_owned()))
    }

    async fn ping(address: &str) -> Result<()> {
        connect(address).await.map(drop)
    }

    async fn read(&self, source: &Source, marks: &[Option<u64>]) -> Result<Vec<Contents>> {
        match source {
            Source::Server(address) => self.call(&json!(["read_server", address, marks])),
            Source::FileStorage(dir) => self.call(&json!(["read_file", dir, marks])),
            Source::Volume(_) => bail!("cannot read {source:?}"),
        }
    }

    async fn read_each(address: &str, keys: &[String], mark: Option<u64>) -> (Contents, Errors) {
        let mut found = Contents::new();
        let mut errors = Errors::new();
        let mut client = None;
        for key in keys {
            match describe(address, &mut client, key, mark).await {
                Ok(value) => _ = found.insert(key.clone(), value),
                Err(error) => {
                    errors.insert(key.clone(), error);
                    // The error may have closed the connection.
                    client = None;
                }
            }
        }
        (found, errors)
    }

    async fn export_intact(
        &self,
        address: &str,
        dir: &Path,
        keys: &[String],
    ) -> Result<Option<(Contents, Vec<String>)>> {
        let mut command = node(dir);
        command.args(["export", "Data.fs", "--skip-damaged", "--server", address]);
        let output = in_time(async { Ok(command.output().await?) }).await?;
        outcome(&output)?;
        let report = String::from_utf8([output.stdout, output.stderr].concat())?;
        let mut listed = keys.to_vec();
        listed.retain(|key| {
            let object = key.parse().map(|oid| format!("object {}", Oid(oid)));
            let mut lines = report.lines();
            let is_current = |line: &str| line.contains("left out of the current state");
            object.is_ok_and(|object| lines.any(|line| is_current(line) && line.contains(&object)))
        });
        Ok(Some((self.call(&json!(["read_each", dir, keys]))?, listed)))
    }
}
