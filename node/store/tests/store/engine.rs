//! Tests the fjall engine, mostly against the in-memory engine as a model.

use std::fs;
use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use standby_store::engine::{
    Batch, Engine, EngineSnapshot, FjallEngine, FjallOptions, MemoryEngine, PairIter,
};

/// A small key space, so that keys collide.
fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(b'a'..=b'd', 1..3)
}

type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Resync steps. They are interleaved with other steps, and a resync may never finish.
#[derive(Clone, Debug)]
enum Resync {
    Begin,
    Write(Changes),
    Finish,
}

#[derive(Clone, Debug)]
enum Step {
    Write(Changes),
    Range(Bound<Vec<u8>>, Bound<Vec<u8>>),
    Persist,
    Snapshot,
    CheckSnapshot,
    Resync(Resync),
    /// Reopens the engine with this `hot_keys_from`.
    Reopen(Option<&'static [u8]>),
}

fn bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    prop_oneof![
        Just(Bound::Unbounded),
        key().prop_map(Bound::Included),
        key().prop_map(Bound::Excluded),
    ]
}

fn changes() -> impl Strategy<Value = Changes> {
    let value = prop::option::of(prop::collection::vec(any::<u8>(), 0..40));
    prop::collection::vec((key(), value), 1..8)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => changes().prop_map(Step::Write),
        6 => (bound(), bound()).prop_map(|(from, to)| Step::Range(from, to)),
        1 => Just(Step::Persist),
        1 => Just(Step::Snapshot),
        1 => Just(Step::CheckSnapshot),
        1 => Just(Step::Resync(Resync::Begin)),
        3 => changes().prop_map(|changes| Step::Resync(Resync::Write(changes))),
        1 => Just(Step::Resync(Resync::Finish)),
        1 => prop_oneof![Just(None), Just(Some(&b"b"[..])), Just(Some(&b"cb"[..]))]
            .prop_map(Step::Reopen),
    ]
}

fn batch(changes: &[(Vec<u8>, Option<Vec<u8>>)]) -> Batch {
    let mut batch = Batch::default();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(key.clone(), value.clone()),
            None => batch.remove(key.clone()),
        }
    }
    batch
}

fn collect(pairs: PairIter<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    pairs
        .map(Result::unwrap)
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

fn all(engine: &dyn Engine) -> Vec<(Vec<u8>, Vec<u8>)> {
    collect(engine.range(Bound::Unbounded, Bound::Unbounded))
}

fn open(dir: &Path) -> FjallEngine {
    open_with_hot_keys(dir, None)
}

fn open_with_hot_keys(dir: &Path, hot_keys_from: Option<&'static [u8]>) -> FjallEngine {
    let options = FjallOptions {
        hot_keys_from,
        ..FjallOptions::default()
    };
    FjallEngine::open(dir, &options).unwrap()
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

type Image = Box<dyn EngineSnapshot>;

/// Applies the step to both engines. Skips writing and finishing when no resync is in progress.
fn apply_resync_step(engines: [&dyn Engine; 2], step: &Resync, in_progress: &mut bool) {
    for engine in engines {
        match step {
            Resync::Begin => engine.begin_resync().unwrap(),
            Resync::Write(changes) if *in_progress => engine.write_resync(batch(changes)).unwrap(),
            Resync::Finish if *in_progress => engine.finish_resync().unwrap(),
            _ => {}
        }
    }
    *in_progress = match step {
        Resync::Begin => true,
        Resync::Write(_) => *in_progress,
        Resync::Finish => false,
    };
}

fn run(steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("engine");
    let model = MemoryEngine::default();
    let mut engine = open(&path);
    let mut image: Option<(Image, Image)> = None;
    let mut resyncing = false;
    for step in steps {
        match step {
            Step::Write(changes) => {
                model.write(batch(changes)).unwrap();
                engine.write(batch(changes)).unwrap();
                for (key, _) in changes {
                    assert_eq!(engine.get(key).unwrap(), model.get(key).unwrap());
                }
            }
            Step::Range(from, to) => {
                let from = as_slice(from);
                let to = as_slice(to);
                assert_eq!(
                    collect(engine.range(from, to)),
                    collect(model.range(from, to))
                );
            }
            Step::Persist => engine.persist().unwrap(),
            Step::Snapshot => image = Some((engine.snapshot(), model.snapshot())),
            Step::CheckSnapshot => {
                if let Some((engine, model)) = &image {
                    let whole = (Bound::Unbounded, Bound::Unbounded);
                    assert_eq!(
                        collect(engine.range(whole.0, whole.1)),
                        collect(model.range(whole.0, whole.1))
                    );
                }
            }
            Step::Resync(step) => apply_resync_step([&model, &engine], step, &mut resyncing),
            Step::Reopen(hot_keys_from) => {
                image = None;
                resyncing = false;
                drop(engine);
                engine = open_with_hot_keys(&path, *hot_keys_from);
            }
        }
    }
    assert_eq!(all(&engine), all(&model));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn fjall_matches_the_model(steps in prop::collection::vec(step(), 1..40)) {
        run(&steps);
    }
}

pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn kill_leaves_a_prefix_that_includes_all_persisted_batches() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("engine");
    let engine = open_with_hot_keys(&path, Some(b"b"));
    for round in 0..300_u32 {
        let mut batch = Batch::default();
        batch.put(format!("a{round:04}"), vec![7; 100]);
        batch.put(format!("b{round:04}"), vec![8; 100]);
        engine.write(batch).unwrap();
        if round == 199 {
            engine.persist().unwrap();
        }
    }
    // A copy of the files is what a killed process would leave.
    let killed = dir.path().join("killed");
    copy_dir(&path, &killed);
    let reopened = open_with_hot_keys(&killed, Some(b"b"));
    let found = all(&reopened);
    let batches = found.len() / 2;
    assert_eq!(found.len() % 2, 0, "a batch was partly applied");
    assert!((200..=300).contains(&batches), "{batches}");
    let names = (0..batches).map(|at| format!("a{at:04}"));
    let names = names.chain((0..batches).map(|at| format!("b{at:04}")));
    assert!(
        found
            .iter()
            .map(|(key, _)| key.clone())
            .eq(names.map(String::into_bytes))
    );
}

fn one(key: &str) -> Batch {
    batch(&[(key.into(), Some(b"1".to_vec()))])
}

fn keys(engine: &dyn Engine) -> Vec<String> {
    let keys = all(engine).into_iter();
    keys.map(|(key, _)| String::from_utf8(key).unwrap())
        .collect()
}

#[test]
fn kill_during_resync_leaves_the_old_or_the_new_contents() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("engine");
    let engine = open_with_hot_keys(&path, Some(b"m"));
    let mut killed = 0;
    let mut keys_after_kill = || {
        killed += 1;
        let copy = dir.path().join(format!("killed-{killed}"));
        copy_dir(&path, &copy);
        keys(&open_with_hot_keys(&copy, Some(b"m")))
    };
    for (round, before, next) in [(1, [].as_slice(), ["a", "n"]), (2, &["a", "n"], ["b", "z"])] {
        // An abandoned resync leaves nothing behind.
        engine.begin_resync().unwrap();
        engine.write_resync(one("never")).unwrap();
        engine.begin_resync().unwrap();
        for key in next {
            engine.write_resync(one(key)).unwrap();
        }
        engine.persist().unwrap();
        assert_eq!(keys(&engine), before, "round {round}");
        assert_eq!(keys_after_kill(), before, "round {round}");
        engine.finish_resync().unwrap();
        assert_eq!(keys(&engine), next, "round {round}");
        assert_eq!(keys_after_kill(), next, "round {round}");
    }
    drop(engine);
    assert_eq!(keys(&open_with_hot_keys(&path, Some(b"m"))), ["b", "z"]);
}

fn resync_keys(engine: &dyn Engine) -> Vec<Bytes> {
    let pairs = engine.resync_range(Bound::Unbounded, Bound::Unbounded);
    pairs.map(|pair| pair.unwrap().0).collect()
}

#[test]
fn unfinished_resync_continues_after_a_restart() {
    for discards_current in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        engine.write(one("old")).unwrap();
        engine.begin_resync().unwrap();
        engine.write_resync(one("a")).unwrap();
        if discards_current {
            engine.discard_current();
        }
        drop(engine);
        drop(open(dir.path()));
        let engine = open(dir.path());
        assert_eq!(keys(&engine).is_empty(), discards_current);
        assert_eq!(resync_keys(&engine), ["a"]);
        engine.write_resync(one("b")).unwrap();
        engine.finish_resync().unwrap();
        drop(engine);
        assert_eq!(keys(&open(dir.path())), ["a", "b"]);
    }
}

#[test]
fn aborted_or_damaged_resync_is_removed_and_the_contents_stay() {
    for is_damaged in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        engine.write(one("old")).unwrap();
        engine.begin_resync().unwrap();
        engine.write_resync(one("a")).unwrap();
        if is_damaged {
            fs::write(dir.path().join("2/version"), "damaged").unwrap();
        } else {
            engine.abort_resync();
        }
        drop(engine);
        let engine = open(dir.path());
        assert_eq!(keys(&engine), ["old"]);
        assert!(resync_keys(&engine).is_empty());
        assert!(!dir.path().join("2").exists());
    }
}

#[test]
fn partly_created_engine_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("engine");
    drop(open(&path));
    fs::remove_file(path.join("1/version")).unwrap();
    fs::write(path.join("1.filling"), []).unwrap();
    let engine = open(&path);
    engine.write(one("a")).unwrap();
    drop(engine);
    assert_eq!(keys(&open(&path)), ["a"]);
}

#[test]
fn resync_frees_the_replaced_database() {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        memtable_bytes: 1 << 20,
        ..FjallOptions::default()
    };
    let engine = FjallEngine::open(dir.path(), &options).unwrap();
    for number in 0..100_u8 {
        let value = vec![number; 100 << 10];
        engine.write(batch(&[(vec![number], Some(value))])).unwrap();
    }
    engine.begin_resync().unwrap();
    engine.write_resync(one("a")).unwrap();
    engine.finish_resync().unwrap();
    assert!(engine.disk_bytes() < 1 << 20);
    let names = || -> Vec<_> {
        let entries = fs::read_dir(dir.path()).unwrap();
        entries.map(|entry| entry.unwrap().file_name()).collect()
    };
    assert_eq!(names(), ["2"]);
    // An open iterator keeps the replaced database alive.
    let mut read = engine.range(Bound::Unbounded, Bound::Unbounded);
    engine.begin_resync().unwrap();
    engine.finish_resync().unwrap();
    assert_eq!(read.next().unwrap().unwrap().0, "a");
    drop(read);
    assert_eq!(names(), ["3"]);
}

/// Writes ascending keys, each together with one hot key, and returns the size of the largest SST
/// file in memtables.
fn largest_file(hot_keys_from: Option<&'static [u8]>) -> u64 {
    const MEMTABLE_BYTES: u64 = 128 << 10;
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        memtable_bytes: MEMTABLE_BYTES,
        hot_keys_from,
        ..FjallOptions::default()
    };
    let engine = FjallEngine::open(dir.path(), &options).unwrap();
    for number in 0..10_000_u32 {
        let mut batch = Batch::default();
        batch.put([&b"k"[..], &number.to_be_bytes()].concat(), vec![7; 300]);
        batch.put(&b"position"[..], number.to_be_bytes().to_vec());
        engine.write(batch).unwrap();
    }
    // Dropping the engine waits for its background work.
    drop(engine);
    let tables = dir.path().join("1/keyspaces/1/tables");
    let sizes = fs::read_dir(tables).unwrap();
    let sizes = sizes.map(|entry| entry.unwrap().metadata().unwrap().len());
    sizes.max().unwrap() / MEMTABLE_BYTES
}

#[test]
fn hot_keyspace_prevents_merges_of_ascending_keys() {
    // Pending memtables are flushed together, and writes stall at four.
    let hot = largest_file(Some(b"l"));
    assert!(hot <= 5, "{hot} memtables in one file");
    // Control: without the hot keyspace, files are merged.
    let together = largest_file(None);
    assert!(together > 10, "{together} memtables in one file");
}

#[test]
fn writes_spread_over_many_restarts_are_flushed() {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        memtable_bytes: 64 << 10,
        ..FjallOptions::default()
    };
    for run in 0..4_u8 {
        let engine = FjallEngine::open(dir.path(), &options).unwrap();
        for number in 0..100_u8 {
            let mut batch = Batch::default();
            batch.put(vec![run, number], vec![7; 300]);
            engine.write(batch).unwrap();
        }
        engine.persist().unwrap();
    }
    let tables = fs::read_dir(dir.path().join("1/keyspaces/1/tables")).unwrap();
    assert!(tables.count() > 0, "nothing was flushed");
}

#[test]
fn destroyed_engine_opens_empty() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("engine");
    let engine = open(&path);
    engine
        .write(batch(&[(b"a".to_vec(), Some(b"1".to_vec()))]))
        .unwrap();
    engine.persist().unwrap();
    assert!(engine.disk_bytes() > 0);
    drop(engine);
    FjallEngine::destroy(&path).unwrap();
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        0,
        "files were left behind"
    );
    assert_eq!(all(&open(&path)), []);
    FjallEngine::destroy(&dir.path().join("missing")).unwrap();
}

/// The end of a flush shows fjall's readers a part of the batch that is being applied. Here each round
/// is a checkpoint that starts a flush, which may end during the next one.
#[test]
fn readers_of_segments_never_see_a_partial_batch() {
    const KEYS: u16 = 1_000;
    const ROUNDS: u32 = 100;
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        uses_segments: true,
        memtable_bytes: 64 << 10,
        ..FjallOptions::with_hot_keys_from(b"l")
    };
    let engine = FjallEngine::open(dir.path(), &options).unwrap();
    let write = |round: u32| {
        let mut batch = Batch::default();
        for key in 0..KEYS {
            batch.put(format!("l{key}"), round.to_be_bytes().to_vec());
        }
        engine.write(batch).unwrap();
    };
    write(0);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut last = 0;
            while last < ROUNDS {
                let pairs = all(&engine);
                assert_eq!(pairs.len(), usize::from(KEYS));
                assert!(pairs.iter().all(|(_, value)| *value == pairs[0].1));
                last = u32::from_be_bytes(pairs[0].1[..].try_into().unwrap());
            }
        });
        (1..=ROUNDS).for_each(write);
        reader.join().unwrap();
    });
    let tables = fs::read_dir(dir.path().join("1/keyspaces/2/tables")).unwrap();
    assert!(tables.count() > 0, "nothing was flushed");
}

/// ZEO's pack removes an object's revisions oldest first. In another order, a reader would find an old
/// revision of a deleted object.
#[test]
fn readers_of_tables_see_the_changes_of_a_batch_in_order() {
    const KEYS: u16 = 2_000;
    const ROUNDS: u8 = 100;
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        memtable_bytes: 64 << 10,
        ..FjallOptions::default()
    };
    let engine = FjallEngine::open(dir.path(), &options).unwrap();
    let round_of = |key: u16| {
        engine
            .get(&key.to_be_bytes())
            .unwrap()
            .map(|value| value[0])
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1..=ROUNDS {
                let mut batch = Batch::default();
                (0..=KEYS).for_each(|key| batch.put(key.to_be_bytes().to_vec(), vec![round]));
                engine.write(batch).unwrap();
            }
        });
        while !writer.is_finished() {
            let last = round_of(KEYS);
            assert!(round_of(0) >= last);
        }
    });
    assert_eq!(round_of(KEYS), Some(ROUNDS));
}

#[test]
fn corrupt_sealed_journal_fails_every_open() {
    let dir = tempfile::tempdir().unwrap();
    let open = || FjallEngine::open(dir.path(), &FjallOptions::default());
    let engine = open().unwrap();
    let mut batch = Batch::default();
    batch.put("key", "value");
    engine.write(batch).unwrap();
    engine.persist().unwrap();
    drop(engine);
    // Start a new journal, as fjall does after 64 MB.
    fs::write(dir.path().join("1/1.jnl"), "").unwrap();
    let sealed = dir.path().join("1/0.jnl");
    let mut bytes = fs::read(&sealed).unwrap();
    assert!(open().unwrap().get(b"key").unwrap().is_some());
    bytes[0] ^= 0x80;
    fs::write(&sealed, &bytes).unwrap();
    for _ in 0..2 {
        assert!(open().unwrap_err().is_corruption());
    }
    assert!(fs::read(&sealed).unwrap() == bytes, "a salvage needs it");

    // This is what a start of 0.6.0 leaves.
    fs::write(&sealed, "").unwrap();
    fs::hard_link(&sealed, dir.path().join("1/0-60.sealed")).unwrap();
    assert!(open().unwrap_err().is_corruption());
}

#[test]
fn missing_keyspace_fails_the_open_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let aside = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    engine.write(one("kept")).unwrap();
    engine.persist().unwrap();
    drop(engine);
    for name in ["keyspaces", "keyspaces/0", "keyspaces/1", "keyspaces/2"] {
        let path = dir.path().join("1").join(name);
        let moved = aside.path().join("moved");
        fs::rename(&path, &moved).unwrap();
        let opened = FjallEngine::open(dir.path(), &FjallOptions::default());
        assert!(opened.map(drop).unwrap_err().is_corruption(), "{name}");
        fs::rename(&moved, &path).unwrap();
    }
    assert_eq!(keys(&open(dir.path())), ["kept"]);
}
