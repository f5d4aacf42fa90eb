//! Damages a volume with a seeded history, and then starts and repairs it in both orders, and twice.
//!
//! - A start, and a repair that needs no approval, give exactly the acknowledged state.
//! - After an approved repair, each key that differs was named, or lies in a reported range.
//! - A refused start or repair changes no file, and a start before the repair recovers no less.
//! - After a repair has succeeded, the node serves, and a second one needs no approval.
//! - A record that an approved repair drops stays on the volume, also after the next start.
//! - A repair without the node's blob directory is refused, and few repairs give up.
//!
//! `DAMAGE_SEEDS`, such as `0..1000` or `7,19`, chooses other seeds for each interface.
//!
//! A log that is damaged together with its sync mark can look like that of an older volume. The
//! model then accepts any acknowledged state from the mark on.

mod examples;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Volume;
use super::damage::{BLOB_DIR, Files, Part};
use super::etcd_history::{Requests, UNKNOWN_LEASE};
use super::history::{History, KEYS, Moment, Subject, padded};
use super::model::{Answers, Model};
use super::zeo_history::{Action, BLOB_RECORD, Transactions};
use crate::repair::repair_standalone;
use crate::workload::Zeo;

for_each_interface!(seeds);

/// In 336, only a stage file is left of the state. In 367 and 626, an older log meets a damaged journal. In
/// 842, the journal is lost with its mark, and in 939 all but the log.
const DEFAULT_SEEDS: &str = "0..30,336,367,626,842,939";
const SYNC_MARK: &str = "log/.synced";
/// A node exits with these words if it meets damage that its next start can repair from the log.
const RESTART_REQUEST: &str = "fatal error, exiting";
/// The share of the repairs that may give up, and how many more may in a small sample.
const GIVE_UP_PERCENT_MAX: usize = 5;
const GIVE_UP_MARGIN: usize = 2;

/// How a repair has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    Exact,
    /// It has named files that stay damaged, and has lost nothing else.
    FilesNamed,
    Approved,
    Impossible,
}

/// A damaged volume, and what it should hold.
struct Case {
    dir: tempfile::TempDir,
    files: Files,
    keys: BTreeSet<u64>,
    model: Model,
    has_blob_dir: bool,
    has_memory_limit: bool,
}

impl Case {
    /// `damage` gets the files of the last moment, and those of the earlier ones.
    fn new<S: Subject>(history: &History, damage: impl FnOnce(&mut Files, &[Files])) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let copies = history.write::<S>(&dir.path().join("original"));
        let copies = copies.expect("write the volume");
        let (intact, older) = copies.split_last().expect("a moment");
        let mut files = intact.clone();
        damage(&mut files, older);

        let mark = Path::new(SYNC_MARK);
        let changed = files.differences(intact);
        let is_damaged = |part| {
            changed
                .iter()
                .any(|path| Part::of(path) == part && *path != mark)
        };
        let proved_index = if is_damaged(Part::Log) {
            let has_mark = |copy: &Files| copy.contents.get(mark) == files.contents.get(mark);
            let moment = copies.iter().position(has_mark);
            moment.map_or(0, |moment| history.moments[moment].logged)
        } else {
            history.states.len() - 1
        };
        let model = Model {
            states: history.states.clone(),
            proved_index,
            has_damaged_records: is_damaged(Part::Records),
        };
        let keys = history.keys.clone();
        Self {
            dir,
            files,
            keys,
            model,
            has_blob_dir: history.has_blob_dir,
            has_memory_limit: history.has_memory_limit,
        }
    }

    fn volume(&self, name: &str) -> Volume {
        let data = self.dir.path().join(name);
        self.files.write(&data);
        let blob_dir = format!("--zeo-blob-dir={}", data.join(BLOB_DIR).display());
        let shared_flags = [
            self.has_blob_dir.then_some(blob_dir),
            self.has_memory_limit
                .then(|| "--memory-limit=128Mi".to_owned()),
        ];
        Volume {
            data,
            flags: &[],
            shared_flags: shared_flags.into_iter().flatten().collect(),
        }
    }

    /// Starts the node, reads every key, and kills it. Fails with its last words if it does not serve.
    async fn serve_once<S: Subject>(&self, volume: &Volume) -> Result<Answers, String> {
        let (mut node, mut client) = volume.start_with(S::log_in).await?;
        let mut answers = Answers::new();
        for &key in &self.keys {
            let answer = client.version_of(key).await;
            answers.insert(key, answer.map_err(|error| format!("{error:#}")));
        }
        node.kill().await.expect("end the node");
        Ok(answers)
    }

    async fn serve<S: Subject>(&self, volume: &Volume) -> Result<Answers, String> {
        let served = self.serve_once::<S>(volume).await;
        let log = std::fs::read_to_string(volume.data.with_extension("log"));
        if log.expect("read the log").contains(RESTART_REQUEST) {
            return self.serve_once::<S>(volume).await;
        }
        served
    }

    /// fjall tidies its own files when it is opened. That this loses nothing shows in what is recovered.
    fn require_unchanged(&self, volume: &Volume, refusal: &str) -> Result<(), String> {
        let now = Files::read(&volume.data);
        let mut changed = now.differences(&self.files);
        let has_no_data = |path: &PathBuf| path.ends_with("lock") || path.ends_with(".layout");
        changed.retain(|path| Part::of(path) != Part::Index && !has_no_data(path));
        if changed.is_empty() {
            return Ok(());
        }
        Err(format!("{changed:?} changed before the refusal: {refusal}"))
    }

    /// Requires that each value which the state's files had, and the node does not serve, is still among
    /// the files that came from them. The old log does not count, because it may be damaged there.
    fn require_kept(&self, volume: &Volume, recovered: &BTreeSet<u64>) -> Result<(), String> {
        let now = Files::read(&volume.data);
        let is_state = |path: &Path| matches!(Part::of(path), Part::Records | Part::Blobs);
        let is_no_log = |path: &Path| !path.to_string_lossy().starts_with("log");
        for key in self.keys.difference(recovered) {
            if let Some(lost) = self.model.last().keys.get(key) {
                let value = padded(lost.value.trim_start_matches(BLOB_RECORD));
                if self.files.have(&value, is_state) && !now.have(&value, is_no_log) {
                    return Err(format!("the record of {} is destroyed", lost.value));
                }
            }
        }
        Ok(())
    }

    /// A repair that is given every approval, but not the blob directory, must not take the blobs for lost.
    fn require_refusal_without_blob_dir(&self, volume: &Volume) -> Result<(), String> {
        let has_records = self
            .files
            .contents
            .keys()
            .any(|path| Part::of(path) == Part::Records);
        if !self.has_blob_dir || !has_records {
            return Ok(());
        }
        match repair_standalone(&volume.data, &["--accept-data-loss"]) {
            Err(refusal) if refusal.contains("--zeo-blob-dir") => {
                self.require_unchanged(volume, &refusal)
            }
            report => Err(format!("the blob directory is not asked for: {report:?}")),
        }
    }

    /// Checks what a repaired volume serves, and returns the keys that it has recovered.
    async fn check_repaired<S: Subject>(
        &self,
        volume: &Volume,
        (report, has_asked): (Result<String, String>, bool),
    ) -> Result<(Ending, BTreeSet<u64>), String> {
        let (report, has_asked) = match report {
            Err(error) if error.contains("pass --interface") => {
                let flags = [S::INTERFACE.flag(), "--accept-data-loss"];
                (volume.repair_with(&flags), true)
            }
            report => (report, has_asked),
        };
        let report = match report {
            Ok(report) => report,
            Err(error) if error.contains("keep this volume") => {
                return Ok((Ending::Impossible, BTreeSet::new()));
            }
            Err(error) => return Err(format!("the repair fails without advice: {error}")),
        };
        let fail = |failure: String| format!("{failure}\nafter the report:\n{report}");
        let served = self.serve::<S>(volume).await;
        let answers = served.map_err(|error| fail(format!("the node does not start: {error}")))?;
        let names_files = report.contains("cannot be salvaged");
        if let Some(failed) = answers
            .iter()
            .find(|(_, answer)| answer.is_err() && !names_files)
        {
            return Err(fail(format!("a read fails: {failed:?}")));
        }
        let (ending, checked) = match (has_asked, names_files) {
            (true, _) => (
                Ending::Approved,
                self.model.check_explained(&answers, &report),
            ),
            (false, true) => (Ending::FilesNamed, self.model.check_exact(&answers)),
            (false, false) => (Ending::Exact, self.model.check_exact(&answers)),
        };
        checked.map_err(fail)?;
        let recovered = self.model.recovered(&answers);
        if has_asked {
            self.require_kept(volume, &recovered).map_err(fail)?;
        }
        Ok((ending, recovered))
    }

    async fn start_first<S: Subject>(&self) -> Result<BTreeSet<u64>, String> {
        let volume = self.volume("started");
        match self.serve::<S>(&volume).await {
            Ok(answers) => self.model.check_exact(&answers)?,
            Err(refusal) => {
                if !refusal.contains("standby-node repair") {
                    return Err(format!("it does not advise a repair: {refusal}"));
                }
                if self.serve::<S>(&volume).await.is_ok() {
                    return Err(format!("only the first start is refused: {refusal}"));
                }
                // A node that meets the damage only while it applies has started, and has written.
                if !refusal.contains(RESTART_REQUEST) {
                    self.require_unchanged(&volume, &refusal)?;
                }
            }
        }
        let (_, recovered) = self.check_repaired::<S>(&volume, volume.repair()).await?;
        Ok(recovered)
    }

    async fn repair_first<S: Subject>(&self) -> Result<(Ending, BTreeSet<u64>), String> {
        let volume = self.volume("repaired");
        self.require_refusal_without_blob_dir(&volume)?;
        let mut report = volume.repair_with(&[]);
        let has_asked = report.is_err();
        if let Err(refusal) = &report {
            self.require_unchanged(&volume, refusal)?;
            report = volume.repair_with(&["--accept-data-loss", "--accept-auth-off"]);
        }
        if let Ok(report) = &report {
            let again = volume.repair_with(&[]);
            again.map_err(|error| format!("a second repair fails: {error}\nafter:\n{report}"))?;
        }
        self.check_repaired::<S>(&volume, (report, has_asked)).await
    }

    /// Returns how a repair alone ends, and the keys that it recovers.
    async fn check<S: Subject>(&self) -> Result<(Ending, BTreeSet<u64>), String> {
        let started = self.start_first::<S>().await;
        let started = started.map_err(|error| format!("with a start first: {error}"));
        let repaired = self.repair_first::<S>().await;
        match (started, repaired) {
            (Ok(started), Ok((_, alone))) if !started.is_superset(&alone) => Err(format!(
                "a repair recovers {alone:?}, but after a start only {started:?}"
            )),
            (Err(first), Err(second)) => Err(format!("{first}\nwith a repair first: {second}")),
            (started, repaired) => started.and(repaired),
        }
    }
}

fn chosen_seeds() -> Vec<u64> {
    let text = std::env::var("DAMAGE_SEEDS").unwrap_or_else(|_| DEFAULT_SEEDS.to_owned());
    let number = |text: &str| text.parse::<u64>().expect("DAMAGE_SEEDS has numbers");
    let range = |part: &str| match part.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(part)..number(part) + 1,
    };
    text.split(',').flat_map(range).collect()
}

async fn seeds<S: Subject>() {
    run_seeds::<S>(chosen_seeds()).await;
}

async fn run_seeds<S: Subject>(seeds: impl IntoIterator<Item = u64>) {
    let mut endings = BTreeMap::<Ending, usize>::new();
    let mut failed = Vec::new();
    for seed in seeds {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut history = S::generate(rng);
        history.choose_moments(rng);
        let mut damages = Vec::new();
        let case = Case::new::<S>(&history, |files, older| {
            for _ in 0..[1, 1, 2, 2, 3][rng.random_range(0..5)] {
                damages.push(files.damage(rng, older, &history.targets));
            }
        });
        match Box::pin(case.check::<S>()).await {
            Ok((ending, _)) => *endings.entry(ending).or_default() += 1,
            Err(failure) => {
                let kept = case.volume("damaged").data;
                eprintln!(
                    "{:?} seed {seed}, kept in {}: {damages:?}\n{failure}\n",
                    S::INTERFACE,
                    kept.display()
                );
                _ = case.dir.keep();
                failed.push(seed);
            }
        }
    }
    eprintln!("{:?}: {endings:?}", S::INTERFACE);
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    let given_up = endings.get(&Ending::Impossible).copied().unwrap_or(0);
    let allowed = GIVE_UP_MARGIN + endings.values().sum::<usize>() * GIVE_UP_PERCENT_MAX / 100;
    assert!(given_up <= allowed, "{given_up} repairs gave up");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts thousands of nodes; part of the full tier"]
async fn many_seeds() {
    run_seeds::<etcd_client::Client>(0..1_000).await;
    run_seeds::<Zeo>(0..1_000).await;
}
