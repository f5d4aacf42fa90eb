//! Scrubbing real record files and blobs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use standby_store::engine::MemoryEngine;
use standby_store::scrub::{Scan, Scrubbable};
use standby_zeo_protocol::{Oid, Tid};
use tempfile::TempDir;

use super::model::{Model, blob, delete, put};
use super::node::{Node, replay, resync};
use crate::{Directory, FileName, StoreOptions, ZeoState};

struct Fixture {
    state: ZeoState,
    model: Model,
    directory: Arc<Directory>,
    tids: Vec<Tid>,
    _root: TempDir,
}

impl Fixture {
    /// Six transactions, each of which replaces a record and a blob, and adds a blob.
    fn new(file_bytes: u64) -> Self {
        let root = tempfile::tempdir().unwrap();
        let directory = Arc::new(Directory::open(root.path(), None).unwrap());
        let options = StoreOptions {
            file_bytes,
            on_damage: Some(Arc::new(|damage| panic!("reported {damage}"))),
            ..StoreOptions::default()
        };
        let engine = Arc::new(MemoryEngine::with_content(Arc::default()));
        let mut state = ZeoState::open(engine, directory.clone(), options).unwrap();
        let mut model = Model::default();
        let commit = |n| model.commit(&[put(0, "old"), blob(1, "old"), blob(n, "kept"), delete(2)]);
        let tids = (10..16).map(commit).collect();
        replay(&mut state, &model).unwrap();
        Self {
            state,
            model,
            directory,
            tids,
            _root: root,
        }
    }

    fn files(&self) -> Box<dyn Scrubbable> {
        let mut files = self.state.reader().files(self.directory.clone());
        files.pop().unwrap()
    }

    fn blob(&self, oid: u64, transaction: usize) -> PathBuf {
        let name = FileName::Blob(Oid(oid), self.tids[transaction]);
        self.directory.locate(name)
    }

    /// Returns the damaged files, and calls `meanwhile` after every read.
    fn scrub(&mut self, from: Tid, mut meanwhile: impl FnMut(&mut Self)) -> Vec<PathBuf> {
        let files = self.files();
        let mut scan = Meanwhile(|| meanwhile(self), Vec::new());
        files.scrub(from.0..=u64::MAX, &mut scan).unwrap();
        scan.1.dedup();
        scan.1
    }
}

struct Meanwhile<F>(F, Vec<PathBuf>);

impl<F: FnMut()> Scan for Meanwhile<F> {
    fn pace(&mut self, _: u64) -> io::Result<()> {
        self.0();
        Ok(())
    }

    fn damaged(&mut self, _: u64, file: &Path, _: &io::Error) {
        self.1.push(file.to_owned());
    }
}

#[test]
fn a_flipped_bit_in_any_byte_of_an_old_transaction_is_found() {
    let mut fixture = Fixture::new(1);
    assert!(fixture.scrub(Tid::ZERO, |_| ()).is_empty());
    let path = fixture.directory.locate(FileName::Records(0));
    let intact = fs::read(&path).unwrap();
    let first = fixture.tids[0].0;
    for at in 0..intact.len() {
        let mut bytes = intact.clone();
        let mut found = Vec::new();
        bytes[at] ^= 1 << (at % 8);
        fs::write(&path, bytes).unwrap();
        fixture.files().scrub(first..=first, &mut found).unwrap();
        assert_eq!(found, [(first, path.clone())], "byte {at}");
    }
}

#[test]
fn changed_short_and_missing_blobs_are_found_from_the_cursor_on() {
    let mut fixture = Fixture::new(1 << 20);
    let blobs = [fixture.blob(1, 0), fixture.blob(12, 2), fixture.blob(1, 4)];
    fs::write(&blobs[0], "ole").unwrap();
    fs::write(&blobs[1], "kep").unwrap();
    fs::remove_file(&blobs[2]).unwrap();
    assert_eq!(fixture.scrub(Tid::ZERO, |_| ()), blobs);
    assert_eq!(fixture.scrub(fixture.tids[2], |_| ()), blobs[1..]);
}

#[test]
fn a_concurrent_pack_causes_no_finding_and_hides_none() {
    for steps_per_read in [1, 100] {
        let mut fixture = Fixture::new(300);
        let damaged = fixture.blob(14, 4);
        let dead = fixture.blob(13, 3);
        fs::write(&damaged, "kepu").unwrap();
        fixture.model.pack(fixture.tids[5], &[13]);
        let found = fixture.scrub(Tid::ZERO, |fixture| {
            replay(&mut fixture.state, &fixture.model).unwrap();
            for _ in 0..steps_per_read {
                fixture.state.maintenance().compact_step().unwrap();
            }
        });
        assert_eq!(found, [damaged]);
        assert!(!dead.exists() && !fixture.state.reader().info().compacting);
    }
}

#[test]
fn discarding_an_unfinished_resync_causes_no_finding() {
    let mut fixture = Fixture::new(1 << 20);
    for _ in 0..8 {
        fixture.model.commit(&[put(0, vec![1; 100_000])]);
    }
    let mut source = Node::new(StoreOptions {
        chunk_bytes: 100_000,
        ..StoreOptions::default()
    });
    source.replay(&fixture.model).unwrap();
    resync(&mut fixture.state, &source.state, 5).unwrap();
    assert!(fixture.files().bytes() > 200_000);
    let found = fixture.scrub(Tid::ZERO, |fixture| {
        standby_interface::StateMachine::apply(&mut fixture.state, &[]).unwrap();
    });
    assert!(found.is_empty() && fixture.files().bytes() < 100_000);
}
