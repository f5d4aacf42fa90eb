//! What is checked before a server is contacted.

use std::fs;

use standby_zeo_protocol::datafs::Reader;
use standby_zeo_transfer::{Export, ExportOptions, Import, ImportOptions, TransferError};

use crate::Database;

fn options(database: &Database) -> ImportOptions {
    let file = database.file();
    let blob_dir = Some(database.blobs());
    ImportOptions {
        file,
        blob_dir,
        quiet: true,
        ..ImportOptions::default()
    }
}

fn refusal(options: &ImportOptions) -> String {
    Import::check(options)
        .err()
        .expect("it is refused")
        .to_string()
}

fn edit(database: &Database, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(database.file()).expect("it is readable");
    change(&mut bytes);
    fs::write(database.file(), bytes).expect("it is writable");
}

#[test]
fn both_layouts_are_recognized_with_and_without_their_marker() {
    for fixture in ["history", "packed"] {
        let database = Database::copy(fixture);
        Import::check(&options(&database)).unwrap();
        fs::remove_file(database.blobs().join(".layout")).unwrap();
        Import::check(&options(&database)).unwrap();
        fs::write(database.blobs().join(".layout"), "hedge").unwrap();
        assert!(refusal(&options(&database)).contains("unknown blob layout \"hedge\""));
    }
}

#[test]
fn a_missing_blob_is_refused_unless_allowed() {
    let database = Database::copy("history");
    fs::remove_dir_all(database.blobs().join("0x02")).unwrap();
    let error = refusal(&options(&database));
    assert!(
        error.starts_with("5 of 6 blobs are missing")
            && error.contains("blobs/0x02/0x")
            && error.contains("that are live, and that the site will fail to open: 1 (")
            && error.contains("--allow-missing-blobs"),
        "{error}"
    );
    Import::check(&ImportOptions {
        allow_missing_blobs: true,
        ..options(&database)
    })
    .unwrap();
    fs::remove_dir_all(database.blobs()).unwrap();
    let error = refusal(&ImportOptions {
        blob_dir: None,
        ..options(&database)
    });
    assert!(
        error.contains("--blob-dir") && !error.contains("--allow"),
        "{error}"
    );
}

#[test]
fn a_wrong_blob_directory_is_refused_with_the_right_one() {
    for fixture in ["history", "packed"] {
        let database = Database::copy(fixture);
        let root = database.0.path();
        // This is the layout of collective.recipe.backup.
        let right = root.join("backups/blobstorage.2026-12-01/blobstorage");
        fs::create_dir_all(right.parent().unwrap()).unwrap();
        fs::rename(database.blobs(), &right).unwrap();
        std::os::unix::fs::symlink("blobstorage.2026-12-01", root.join("backups/latest")).unwrap();
        fs::create_dir(right.join("tmp")).unwrap();
        let latest = root.join("backups/latest/blobstorage");
        for given in [
            root.join("backups/latest"),
            root.join("backups"),
            latest.join("tmp"),
        ] {
            let error = refusal(&ImportOptions {
                blob_dir: Some(given),
                ..options(&database)
            });
            assert!(
                error.starts_with("6 of 6 blobs are missing")
                    && error.contains(&format!("; {} has that one", latest.display()))
                    && !error.contains("--allow"),
                "{error}"
            );
        }
    }
}

#[test]
fn a_damaged_pickle_is_refused_unless_allowed() {
    let database = Database::copy("history");
    // The first record follows the magic, a header and "initial database creation".
    edit(&database, |bytes| bytes[52 + 42] = 0xff);
    let error = refusal(&options(&database));
    assert!(
        error.contains("object 0x0000000000000000 at offset 52"),
        "{error}"
    );
    Import::check(&ImportOptions {
        allow_unreadable_records: true,
        ..options(&database)
    })
    .unwrap();
}

#[test]
fn an_object_id_past_the_servers_limit_is_refused() {
    let database = Database::copy("history");
    edit(&database, |bytes| bytes[52..60].fill(0xff));
    let error = refusal(&options(&database));
    assert!(error.contains("offset 52: an object ID exceeds"), "{error}");
}

#[test]
fn a_vote_that_is_aborted_or_replaced_during_a_read_is_not_damage() {
    let database = Database::copy("history");
    let count = |reader: &mut Reader<fs::File>| {
        std::iter::from_fn(|| reader.next_transaction().unwrap()).count()
    };
    let open = || Reader::new(fs::File::open(database.file()).unwrap()).unwrap();
    let committed = fs::read(database.file()).unwrap();
    let wanted = count(&mut open());
    let vote = |length: u8| {
        [
            &[0x7f; 8][..],
            &u64::from(length).to_be_bytes(),
            b"c",
            &vec![0; usize::from(length) - 9],
        ]
        .concat()
    };
    for successor in [Vec::new(), vote(30), vote(200)] {
        fs::write(database.file(), [&committed, &vote(100)[..20]].concat()).unwrap();
        let mut reader = open();
        fs::write(database.file(), [&committed[..], &successor].concat()).unwrap();
        assert_eq!(count(&mut reader), wanted);
    }
}

#[test]
fn other_files_are_refused_by_name() {
    let database = Database::copy("history");
    edit(&database, |bytes| bytes.truncate(100));
    assert!(refusal(&options(&database)).contains("Data.fs: truncated at offset 4"));
    edit(&database, Vec::clear);
    assert!(refusal(&options(&database)).contains("Data.fs: not a FileStorage file"));
    let directory = ImportOptions {
        file: database.blobs(),
        ..options(&database)
    };
    assert!(refusal(&directory).contains("blobs: not a regular file"));
}

#[test]
fn an_export_never_overwrites() {
    for taken in ["Data.fs", "Data.fs.index", "Data.fs.blobs/.layout"] {
        let target = Database::empty();
        let taken = target.0.path().join(taken);
        fs::create_dir_all(taken.parent().unwrap()).unwrap();
        fs::write(&taken, "keep").unwrap();
        let result = Export::prepare(&ExportOptions {
            file: target.file(),
            ..Default::default()
        });
        assert!(matches!(result, Err(TransferError::Exists(path)) if path == taken));
        assert_eq!(target.0.path().read_dir().unwrap().count(), 1);
    }
}

#[test]
fn an_export_creates_its_directory_and_removes_it_if_it_fails() {
    let root = tempfile::tempdir().expect("a directory");
    let directory = root.path().join("backups/today");
    let options = ExportOptions {
        file: directory.join("Data.fs"),
        ..ExportOptions::default()
    };
    let export = Export::prepare(&options).expect("the destination is free");
    assert!(directory.is_dir());
    drop(export);
    assert!(!directory.exists());
}
