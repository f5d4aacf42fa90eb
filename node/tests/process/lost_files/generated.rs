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

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use standby_interface::LEVEL_5;

use super::Volume;
use super::damage::{BLOB_DIR, Files, Part};
use super::etcd_history::{Requests, UNKNOWN_LEASE};
use super::history::{History, KEYS, Moment, Subject, padded};
use super::model::{Answers, Model};
use super::zeo_history::{Action, BLOB_RECORD, Transactions};
use crate::repair::repair_standalone;
use crate::workload::Zeo;

for_each_interface!(seeds, state_without_any_other_file_is_salvaged);

const DEFAULT_SEEDS: &str = "0..30";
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_put_does_not_replace_the_damaged_one_after_it() {
    type Etcd = etcd_client::Client;
    let mut requests = Requests::new(LEVEL_5);
    for number in 0..40 {
        requests.put(number % 2, &number.to_string(), 0);
    }
    requests.put(2, "refused", UNKNOWN_LEASE);
    requests.put(1, "acknowledged", 0);
    requests.delete(0..1);
    requests.put(3, "later", 0);
    requests.history.stop(10);
    let case = Case::new::<Etcd>(&requests.history, |files, _| {
        files.flip_value(Part::Records, "acknowledged");
    });
    assert_eq!(
        case.check::<Etcd>().await,
        Ok((Ending::Exact, case.keys.clone()))
    );
}

/// Writes every object, and then only the first one again and again.
fn edited_site() -> Transactions {
    let mut site = Transactions::new();
    for key in 0..KEYS {
        site.commit(&[key, key + KEYS], Action::Store);
    }
    edit(&mut site);
    site
}

fn edit(site: &mut Transactions) {
    for _ in 0..20 {
        site.commit(&[0], Action::Store);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_from_before_a_pack_costs_no_record() {
    // The log has released the pack, or still continues the old index.
    for retained in [0, 25] {
        let mut site = edited_site();
        site.history.stop(retained);
        site.pack(Some(KEYS));
        edit(&mut site);
        site.history.stop(retained);
        let case = Case::new::<Zeo>(&site.history, |files, older| {
            files.take_part(Part::Index, &older[0]);
        });
        assert_eq!(
            case.check::<Zeo>().await,
            Ok((Ending::Approved, case.keys.clone()))
        );

        let volume = case.volume("refused");
        assert!(volume.start::<Zeo>().await.is_err());
        assert_eq!(
            Files::read(&volume.data).differences(&case.files),
            BTreeSet::new()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_short_record_file_serves_after_its_repair() {
    let mut site = edited_site();
    site.history.stop(10);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.shorten_newest(Part::Log, 100);
        files.shorten_newest(Part::Records, 100);
    });
    assert_eq!(
        case.check::<Zeo>().await,
        Ok((Ending::Approved, (1..KEYS).collect()))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_list_or_log_from_an_earlier_moment_is_reported_and_costs_no_record() {
    type Etcd = etcd_client::Client;
    let mut requests = Requests::new(LEVEL_5);
    for number in 1..=60 {
        requests.put(number % KEYS, &number.to_string(), 0);
        if number % 30 == 0 {
            requests.history.stop(0);
        }
    }
    for (part, loses_view) in [(Part::Index, false), (Part::Log, false), (Part::Log, true)] {
        let case = Case::new::<Etcd>(&requests.history, |files, older| {
            files.take_part(part, &older[0]);
            if loses_view {
                files.take_part(Part::Small, &Files::default());
            }
        });
        assert_eq!(
            case.check::<Etcd>().await,
            Ok((Ending::Approved, case.keys.clone()))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_a_salvage_cannot_use_stay_on_the_volume() {
    let mut site = edited_site();
    site.history.stop(0);
    let lost = site.history.new_value(1);
    site.commit(&[1], Action::Store);
    site.history.stop(1);
    let case = Case::new::<Zeo>(&site.history, |files, older| {
        files.take_part(Part::Index, &older[0]);
        files.shorten_newest(Part::Log, 100);
    });
    case.check::<Zeo>().await.expect("the loss is reported");
    let kept = Files::read(&case.dir.path().join("started/records.damaged"));
    assert!(
        kept.contents
            .values()
            .any(|bytes| String::from_utf8_lossy(bytes).contains(&lost))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn padded_record_file_does_not_prevent_a_later_salvage() {
    let mut site = edited_site();
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files
            .contents
            .remove(Path::new("engine/records/0000000000.records"));
    });
    let volume = case.volume("data");
    case.serve::<Zeo>(&volume)
        .await
        .expect("it serves the rest");
    std::fs::remove_dir_all(volume.data.join("engine/index")).expect("remove the index");
    let repaired = case.check_repaired::<Zeo>(&volume, volume.repair()).await;
    let (_, recovered) = repaired.expect("the loss is reported");
    assert!(recovered.contains(&(KEYS - 1)));
}

async fn state_without_any_other_file_is_salvaged<S: Subject>() {
    let mut history = S::generate(&mut StdRng::seed_from_u64(0));
    history.stop(0);
    let case = Case::new::<S>(&history, |files, _| {
        for part in [Part::Log, Part::Small] {
            files.take_part(part, &Files::default());
        }
    });
    assert_eq!(
        case.check::<S>().await,
        Ok((Ending::Approved, case.keys.clone()))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_is_recreated_before_the_whole_log_can_be_released() {
    let mut site = edited_site();
    site.commit(&[1], Action::StoreBlob);
    site.history.stop(usize::MAX);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.take_part(Part::Blobs, &Files::default());
    });
    let volume = case.volume("data");
    volume.repair_with(&[]).expect("repaired");
    let answers = case.serve_once::<Zeo>(&volume).await.expect("it serves");
    assert_eq!(case.model.recovered(&answers), case.keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_key_whose_replayed_compare_may_fail_is_named() {
    type Etcd = etcd_client::Client;
    let guarded = 100..220;
    let mut requests = Requests::new(LEVEL_5);
    requests.put(1, "before", 0);
    requests.put(0, "the lock", 0);
    let locked = requests.history.state().mark;
    for key in (2..KEYS).chain(guarded.clone()) {
        requests.put(key, "old", 0);
    }
    let applied = requests.history.states.len() - 1;
    for key in guarded.clone() {
        requests.transact(0, locked, &[key], &[]);
    }
    let mut history = requests.history;
    history.keys.extend(guarded);
    history.moments.push(Moment {
        released: applied,
        applied,
        logged: history.states.len() - 1,
    });
    let case = Case::new::<Etcd>(&history, |files, _| {
        files.flip_value(Part::Records, "the lock");
    });
    let repaired = case.repair_first::<Etcd>().await;
    assert_eq!(repaired.map(|(ending, _)| ending), Ok(Ending::Approved));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_beyond_the_damage_of_an_unreleased_log_stay_on_the_volume() {
    let mut site = edited_site();
    // The node was killed before its first checkpoint.
    site.history.moments.push(Moment {
        released: 0,
        applied: 0,
        logged: 1,
    });
    let lost = site.history.new_value(1);
    site.commit(&[1], Action::Store);
    site.history.stop(usize::MAX);
    let case = Case::new::<Zeo>(&site.history, |files, older| {
        files.take_part(Part::Index, &older[0]);
        files.shorten_newest(Part::Log, 100);
    });
    case.check::<Zeo>().await.expect("the loss is reported");
    let mut kept = Files::read(&case.dir.path().join("repaired")).contents;
    kept.retain(|path, _| path.starts_with("records.damaged"));
    assert!(
        kept.values()
            .any(|bytes| String::from_utf8_lossy(bytes).contains(&lost))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_record_whose_log_entry_is_damaged_stays_on_the_volume() {
    type Etcd = etcd_client::Client;
    // The record is in the end of a listed segment, or in an unlisted one. A state that is damaged too is
    // recreated if the log begins with the first entry.
    for (later_puts, retained, is_state_damaged) in
        [(0, 10, false), (30, 10, false), (0, usize::MAX, true)]
    {
        let mut requests = Requests::new(LEVEL_5);
        requests.put(2, "first", 0);
        for number in 0..60 {
            requests.put(0, &number.to_string(), 0);
        }
        requests.history.stop(retained);
        let released = requests.history.moments[0].released;
        for _ in 0..later_puts {
            requests.put(0, "between", 0);
        }
        requests.put(1, "the only copy", 0);
        requests.put(0, "later", 0);
        requests.history.stop(0);
        requests.history.moments[1].released = released;
        let case = Case::new::<Etcd>(&requests.history, |files, older| {
            files.take_part(Part::Index, &older[0]);
            files.flip_value(Part::Log, "the only copy");
            files.add("engine.damaged/copy", b"quarantined earlier");
            if is_state_damaged {
                files.flip_value(Part::Records, "first");
            }
        });
        let (ending, recovered) = case.check::<Etcd>().await.expect("the loss is reported");
        assert!(ending == Ending::Approved && !recovered.contains(&1));
        let files = Files::read(&case.dir.path().join("repaired"));
        assert!(files.have(b"quarantined earlier", |path| {
            path.starts_with("quarantined-engine.damaged")
        }));
        assert!(files.have(b"the only copy", |path| path.starts_with("records.damaged")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_with_the_wrong_blob_directory_drops_no_object() {
    let mut site = edited_site();
    site.history.has_blob_dir = true;
    site.commit(&[1], Action::StoreBlob);
    edit(&mut site);
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.take_part(Part::Index, &Files::default());
    });
    let volume = case.volume("data");
    case.require_refusal_without_blob_dir(&volume).unwrap();
    let mistyped = volume.data.join("mistyped");
    let flags = [
        "--accept-data-loss",
        "--zeo-blob-dir",
        mistyped.to_str().unwrap(),
    ];
    let refusal = repair_standalone(&volume.data, &flags).unwrap_err();
    assert!(refusal.contains("mistyped does not exist") && !mistyped.exists());

    // An empty directory may be a mount point, or the result of a start without the flag.
    std::fs::create_dir(&mistyped).unwrap();
    let report = repair_standalone(&volume.data, &flags).unwrap();
    assert!(report.contains(".blob is damaged"), "{report}");
    let answers = case.serve::<Zeo>(&volume).await.expect("it serves");
    assert_eq!(case.model.recovered(&answers), case.keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_a_new_index_leaves_out_is_set_aside() {
    let mut site = edited_site();
    let damaged = site.history.new_value(1);
    site.commit(&[1], Action::Store);
    edit(&mut site);
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.take_part(Part::Index, &Files::default());
        files.flip_value(Part::Records, &damaged);
    });
    case.check::<Zeo>().await.expect("the loss is reported");

    // A dangling link stops a repair where it sets records aside, as a full disk would.
    let interrupted = case.volume("interrupted");
    let obstacle = interrupted.data.join("records.damaged");
    std::os::unix::fs::symlink("nowhere", &obstacle).unwrap();
    let accept = ["--accept-data-loss"];
    let failure = interrupted.repair_with(&accept).unwrap_err();
    assert!(failure.contains("records.damaged"), "{failure}");
    std::fs::remove_file(obstacle).unwrap();
    interrupted.repair_with(&accept).unwrap();

    for name in ["repaired", "interrupted"] {
        let files = Files::read(&case.dir.path().join(name));
        let is_kept = files.have(&padded(&damaged)[1..], |path| {
            path.starts_with("records.damaged")
        });
        assert!(is_kept, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_length_in_a_journal_without_its_mark_is_damage() {
    let mut site = edited_site();
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        let index = Path::new("engine/index/1");
        files
            .contents
            .remove(&index.join("synced-0.sealed"))
            .expect("the mark");
        // The first item's length follows 13 bytes of the batch's header, and 13 of its own.
        files
            .contents
            .get_mut(&index.join("0.jnl"))
            .expect("the journal")[27] ^= 1;
    });
    case.check::<Zeo>().await.expect("it is repaired");
}
