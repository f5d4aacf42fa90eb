//! A blob directory outside the store, which already has the blobs of the site that is imported.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use standby_interface::StateMachine;
use standby_store::engine::MemoryEngine;
use standby_zeo_protocol::{Oid, Tid};

use super::model::{Model, blob};
use super::node::{replay, tiny};
use crate::limits::IO_BYTES;
use crate::{Directory, FileName, FileSystem, ZeoState, blob_path};

const STAGE: FileName = FileName::Stage(1);
const BLOB: FileName = FileName::Blob(Oid(1), Tid(1));

fn open(root: &Path) -> std::io::Result<Directory> {
    Directory::open(&root.join("store"), Some(&root.join("site")))
}

fn write_blob(root: &Path, oid: Oid, tid: Tid, content: &[u8]) -> PathBuf {
    let path = root.join("site").join(blob_path(oid, tid));
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    path
}

fn link(root: &Path, content: &[u8]) -> std::io::Result<()> {
    let files = open(root)?;
    files.create(STAGE)?.write_at(content, 0)?;
    files.link(STAGE, BLOB)
}

/// The contents of the files next to `path`, by name.
fn siblings(path: &Path) -> Vec<Vec<u8>> {
    let entries = path.parent().unwrap().read_dir().unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read(path).unwrap()).collect()
}

#[test]
fn a_blob_that_is_in_place_is_not_written() {
    let root = tempfile::tempdir().unwrap();
    let content = vec![7; IO_BYTES + 1];
    let path = write_blob(root.path(), Oid(1), Tid(1), &content);
    // An open file's inode is not reused.
    let original = fs::File::open(&path).unwrap();
    link(root.path(), &content).unwrap();
    let inode = original.metadata().unwrap().ino();
    assert_eq!(path.metadata().unwrap().ino(), inode);
    assert!(siblings(&path) == [content]);
}

#[test]
fn the_directories_that_clients_need_are_not_removed_although_empty() {
    let root = tempfile::tempdir().unwrap();
    let files = open(root.path()).unwrap();
    let site = root.path().join("site");
    let upload = site.join(blob_path(Oid(1), Tid(1))).with_file_name("");
    let (unused, elsewhere) = (site.join("0x01/0x00"), root.path().join("elsewhere/0x00"));
    for dir in [&upload, &unused, &elsewhere] {
        fs::create_dir_all(dir).unwrap();
    }
    std::os::unix::fs::symlink(root.path().join("elsewhere"), site.join("0x02")).unwrap();
    files.remove_empty_directories();
    assert!(!site.join("0x01").exists());
    assert!(upload.is_dir() && site.join("tmp").is_dir() && elsewhere.is_dir());
}

#[test]
fn a_blob_stays_whole_until_its_replacement_is_complete() {
    let root = tempfile::tempdir().unwrap();
    let path = write_blob(root.path(), Oid(1), Tid(1), b"old");
    // The copy fails, because a directory has its name.
    fs::create_dir(path.with_added_extension("partial")).unwrap();
    link(root.path(), b"new").unwrap_err();
    assert_eq!(fs::read(path).unwrap(), b"old");
}

#[test]
fn other_content_is_kept_and_the_remains_of_a_crash_are_replaced() {
    for (existing, expected) in [
        ("", &["blob"][..]),
        ("bl", &["blob"]),
        ("blot", &["blob", "blot"]),
        ("blobs", &["blob", "blobs"]),
    ] {
        let root = tempfile::tempdir().unwrap();
        let path = write_blob(root.path(), Oid(1), Tid(1), existing.as_bytes());
        fs::write(path.with_added_extension("partial"), "b").unwrap();
        link(root.path(), b"blob").unwrap();
        let expected: Vec<_> = expected.iter().map(|text| text.as_bytes()).collect();
        assert_eq!(siblings(&path), expected);
    }
}

#[test]
fn a_start_keeps_the_blobs_of_a_partly_applied_commit() {
    let root = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    let writes: Vec<_> = (1..=20).map(|oid| blob(oid, "content")).collect();
    let tid = model.commit(&writes);
    let write = |oid| write_blob(root.path(), Oid(oid), tid, b"content");
    let paths: Vec<_> = (1..=20).map(write).collect();
    let engine = Arc::new(MemoryEngine::default());
    let start = || {
        let files = Arc::new(open(root.path()).unwrap());
        ZeoState::open(engine.clone(), files, tiny()).unwrap()
    };
    // Each run is killed one step later than the one before, until the commit is complete.
    for steps in 1.. {
        let mut state = start();
        assert!(paths.iter().all(|path| path.exists()), "{steps}");
        for _ in 0..steps {
            let applied = usize::try_from(state.applied().index.0).unwrap();
            if applied < model.log.len() {
                state.apply(&model.log[applied..]).unwrap();
            }
        }
        state.checkpoint().unwrap();
        if state.reader().last_tid() == tid {
            break;
        }
    }
    let mut state = start();
    replay(&mut state, &model).unwrap();
    model.check_loads(&state.reader());
}

#[test]
fn a_lawn_directory_without_a_marker_is_refused_and_gets_none() {
    let root = tempfile::tempdir().unwrap();
    let site = root.path().join("site");
    fs::create_dir_all(site.join("0x02")).unwrap();
    let error = open(root.path()).unwrap_err();
    assert!(error.to_string().contains("\"lawn\""), "{error}");
    assert_eq!(site.read_dir().unwrap().count(), 1);
}
