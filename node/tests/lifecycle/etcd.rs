//! An etcd client, and a model of etcd's revisions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use etcd_client::{Client, Compare, CompareOp, GetOptions, Txn, TxnOp};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_rewind::etcd::{self as rewind, Direction, Keys, Request};
use standby_testkit::Interface;

use crate::database::{Contents, Database, Errors, FLOOD_MIB, Source};
use crate::process::{node, run};
use crate::rewind::{Address, DISPLAY};

/// Every write changes this key, which guards it against being applied twice.
const GUARD: &str = "guard";
/// The padding of the guard's value, which makes segments large enough to get summaries.
const PADDING_BYTES: usize = 4_000;

#[derive(Clone, Debug, Default)]
struct Key {
    value: String,
    created: i64,
    modified: i64,
    version: i64,
}

#[derive(Default)]
pub struct Etcd {
    /// The keys at each revision, starting with revision 1.
    revisions: RefCell<Vec<BTreeMap<String, Key>>>,
}

pub struct Write {
    guard_version: i64,
    /// `None` deletes the key.
    changes: BTreeMap<String, Option<String>>,
}

async fn connect(address: &str) -> Result<Client> {
    Ok(Client::connect([format!("http://{address}")], None).await?)
}

impl Database for Etcd {
    const INTERFACE: Interface = Interface::Etcd;
    const SCHEDULE_FLAG: &str = "--auto-compaction-retention=1h";
    type Write = Write;

    fn mark_flag(mark: u64) -> String {
        format!("--revision={mark}")
    }

    fn reset(&self, _: &Path, _: u64) -> Result<Vec<(u64, Contents)>> {
        self.revisions.replace(vec![BTreeMap::new()]);
        Ok(vec![(1, Contents::new())])
    }

    fn draw(&self, rng: &mut StdRng) -> Result<Write> {
        let value = rng.random::<u64>().to_string();
        let padded = value.clone() + &" ".repeat(PADDING_BYTES);
        let mut changes = BTreeMap::from([(GUARD.to_owned(), Some(padded))]);
        for _ in 0..rng.random_range(1..4) {
            let key = format!("key-{}", rng.random_range(0..100));
            changes.insert(key, rng.random_bool(0.8).then(|| value.clone()));
        }
        let guard_version = i64::try_from(self.revisions.borrow().len())? - 1;
        Ok(Write {
            guard_version,
            changes,
        })
    }

    async fn send(address: &str, write: &Write) -> Result<u64> {
        let changes = write
            .changes
            .clone()
            .into_iter()
            .map(|(key, value)| match value {
                Some(value) => TxnOp::put(key, value, None),
                None => TxnOp::delete(key, None),
            });
        let is_new = Compare::version(GUARD, CompareOp::Equal, write.guard_version);
        let txn = Txn::new()
            .when([is_new])
            .and_then(changes.collect::<Vec<_>>());
        let reply = connect(address).await?.txn(txn).await?;
        Ok(reply.header().context("no header")?.revision().try_into()?)
    }

    fn apply(&self, write: Write, mark: u64) -> Result<Contents> {
        let mut revisions = self.revisions.borrow_mut();
        let revision = i64::try_from(revisions.len())? + 1;
        ensure!(
            mark.try_into() == Ok(revision),
            "a write got revision {mark}, not {revision}"
        );
        let mut keys = revisions.last().cloned().unwrap_or_default();
        for (name, value) in write.changes {
            let old = keys.remove(&name);
            let Some(value) = value else { continue };
            let (created, version) =
                old.map_or((revision, 1), |old| (old.created, old.version + 1));
            keys.insert(
                name,
                Key {
                    value,
                    created,
                    modified: revision,
                    version,
                },
            );
        }
        revisions.push(keys.clone());
        Ok(keys.into_iter().map(describe).collect())
    }

    fn rewind_write(&self, mark: u64) -> Result<Option<Write>> {
        let revisions = self.revisions.borrow();
        let then = &revisions[usize::try_from(mark)? - 1];
        let now = &revisions[revisions.len() - 1];
        let value =
            |keys: &BTreeMap<String, Key>, name| keys.get(name).map(|key| key.value.clone());
        let differing = then
            .keys()
            .chain(now.keys())
            .filter(|name| value(then, *name) != value(now, *name));
        let changes: BTreeMap<_, _> = differing
            .map(|name| (name.clone(), value(then, name)))
            .collect();
        Ok((!changes.is_empty()).then_some(Write {
            guard_version: 0,
            changes,
        }))
    }

    /// All keys fit in one batch, and so in one revision.
    async fn rewind(primary: Address<'_>, mark: u64, file: &Path) -> Result<Option<u64>> {
        let mut etcd = rewind::Etcd::new(primary, None, DISPLAY);
        let request = Request {
            keys: Keys::All,
            source: rewind::Source::Revision(mark.try_into()?),
            missing_only: false,
            file: Some(file),
        };
        let plan = if file.exists() {
            etcd.reopen(file, Direction::Resume).await?
        } else {
            etcd.compare(request).await?
        };
        let report = etcd.apply(plan).await?;
        let last = report.after.unwrap_or(report.before).parse()?;
        Ok(file.exists().then_some(last))
    }

    fn roll_back(&self, mark: u64) -> Result<()> {
        self.revisions.borrow_mut().truncate(mark.try_into()?);
        Ok(())
    }

    fn pack_mark(mark: u64, _: u64) -> u64 {
        mark
    }

    async fn pack(address: &str, mark: u64) -> Result<()> {
        connect(address)
            .await?
            .compact(mark.try_into()?, None)
            .await?;
        Ok(())
    }

    /// A transaction takes its full size in the log even if its condition fails.
    async fn flood(address: &str) -> Result<()> {
        let never = Compare::version("absent", CompareOp::Equal, 1);
        let put = TxnOp::put("absent", vec![0; 1 << 20], None);
        let txn = Txn::new().when([never]).and_then([put]);
        let mut client = connect(address).await?;
        for _ in 0..FLOOD_MIB {
            client.txn(txn.clone()).await?;
        }
        Ok(())
    }

    async fn export(address: &str, dir: &Path) -> Result<Source> {
        let import = ["import", "-q", "--data-dir=data", "--revisions=keep"];
        if rand::random() {
            let url = format!("http://{address}");
            let source = [&url, "--allow-missing-writes"];
            run(node(dir).args(import).args(source)).await?;
            return Ok(Source::Volume(dir.join("data")));
        }
        let mut stream = connect(address).await?.snapshot().await?;
        let mut bytes = Vec::new();
        while let Some(message) = stream.message().await? {
            bytes.extend(message.blob());
        }
        std::fs::write(dir.join("snapshot"), bytes)?;
        run(node(dir).args(import).arg("snapshot")).await?;
        Ok(Source::Volume(dir.join("data")))
    }

    async fn ping(address: &str) -> Result<()> {
        connect(address).await?.get(GUARD, None).await?;
        Ok(())
    }

    async fn read(&self, source: &Source, marks: &[Option<u64>]) -> Result<Vec<Contents>> {
        let Source::Server(address) = source else {
            bail!("cannot read {source:?}")
        };
        let mut client = connect(address).await?;
        let mut found = Vec::new();
        for &mark in marks {
            found.push(get(&mut client, None, mark).await?);
        }
        Ok(found)
    }

    /// Tries a listing first, because only that shows keys that must not exist. If one damaged key
    /// fails the listing, reads each key by itself.
    async fn read_each(address: &str, keys: &[String], mark: Option<u64>) -> (Contents, Errors) {
        let mut found = Contents::new();
        let mut errors = Errors::new();
        let read = async |key| get(&mut connect(address).await?, key, mark).await;
        match read(None).await {
            Ok(listed) => return (listed, errors),
            Err(error) => errors.insert("the listing".to_owned(), error),
        };
        for key in keys {
            match read(Some(key)).await {
                Ok(value) => found.extend(value),
                Err(error) => _ = errors.insert(key.clone(), error),
            }
        }
        (found, errors)
    }

    /// etcd has no partial export: a snapshot is complete or fails.
    async fn export_intact(
        &self,
        _: &str,
        _: &Path,
        _: &[String],
    ) -> Result<Option<(Contents, Vec<String>)>> {
        Ok(None)
    }
}

/// Reads one key, or all.
async fn get(client: &mut Client, key: Option<&str>, mark: Option<u64>) -> Result<Contents> {
    let options = GetOptions::new().with_serializable();
    let options = options.with_revision(mark.unwrap_or(0).try_into()?);
    let reply = match key {
        Some(key) => client.get(key, Some(options)).await?,
        None => client.get("", Some(options.with_all_keys())).await?,
    };
    let keys = reply.kvs().iter().map(|pair| {
        let key = Key {
            value: pair.value_str()?.to_owned(),
            created: pair.create_revision(),
            modified: pair.mod_revision(),
            version: pair.version(),
        };
        Ok(describe((pair.key_str()?.to_owned(), key)))
    });
    keys.collect()
}

fn describe((name, key): (String, Key)) -> (String, String) {
    let revisions = format!("revisions {} to {}", key.created, key.modified);
    let bytes = key.value.len();
    let version = key.version;
    let value = key.value.strip_suffix(&" ".repeat(PADDING_BYTES));
    let value = value.unwrap_or(&key.value);
    (
        name,
        format!("{value}, {bytes} bytes, version {version}, {revisions}"),
    )
}
