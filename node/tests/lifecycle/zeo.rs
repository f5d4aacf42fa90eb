//! A ZEO client, and the calls to `oracle.py`.

use std::cell::RefCell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use standby_testkit::Interface;
use standby_venv::Venv;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientOptions};

use crate::database::{Contents, Database, FLOOD_MIB, Source};
use crate::process::{node, run};

/// The oracle's process, which exits when its input closes.
pub struct Zeo(RefCell<Child>);

impl Zeo {
    pub fn start() -> Result<Self> {
        let mut python = Venv::zeo()?.python();
        python.args(["-c", include_str!("oracle.py")]);
        let child = python
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        Ok(Self(RefCell::new(child)))
    }

    /// The oracle limits the duration of each call.
    fn call<T: DeserializeOwned>(&self, call: &Value) -> Result<T> {
        let (mut child, mut reply) = (self.0.borrow_mut(), String::new());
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
        let (guard, _, written, _) = &write[0];
        if let Some(current) = client
            .load(Oid(*guard))
            .await?
            .filter(|it| it.data == *written)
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
        let (id, blob) = (client.begin(), vec![0; FLOOD_MIB << 20]);
        client
            .store_blob(id, (Oid(1 << 32), Tid::ZERO, b"N.N."), &blob[..])
            .await?;
        Ok(client.abort(id).await?)
    }

    async fn export(address: &str, dir: &Path) -> Result<Source> {
        run(node(dir).args(["export", "-q", "Data.fs", "--server", address])).await?;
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
}
