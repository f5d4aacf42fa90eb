use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::etcd::Keys;

const FIXTURE: &[u8] = include_bytes!("version-1.jsonl");

fn changes() -> Vec<Change> {
    let change = |key: &[u8], mod_revision, before: Option<&str>, after: Option<&str>| Change {
        key: Binary(key.to_vec()),
        mod_revision,
        before: before.map(|value| Binary(value.into())),
        after: after.map(|value| Binary(value.into())),
    };
    vec![
        change(b"/a", 0, None, Some("")),
        change(b"/b\xff", 7, Some("new"), Some("old")),
        change(b"/c", 1 << 60, Some("new"), None),
    ]
}

fn read(content: &[u8]) -> Result<Vec<Change>> {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    let journal = Journal::open(file.path())?;
    let mut reader = journal.read()?;
    std::iter::from_fn(|| reader.next().transpose()).collect()
}

#[test]
fn version_1_is_written_privately_and_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("rewind");
    let mut writer = Writer::create(&path, "42").unwrap();
    for change in changes() {
        writer.add(change).unwrap();
    }
    assert!(!path.exists());
    writer.finish().unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap().as_bytes(), FIXTURE);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(read(FIXTURE).unwrap(), changes());
    assert!(Writer::create(&path, "42").is_err());
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[test]
fn the_keys_of_a_file_are_selected_by_their_shared_prefix() {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, FIXTURE).unwrap();
    let keys = Keys::of_file(file.path()).unwrap();
    assert!(matches!(keys, Keys::Prefix(prefix) if prefix == b"/"));
}

#[test]
fn any_damage_is_refused() {
    // Only the last line end may be missing.
    for at in 0..FIXTURE.len() - 1 {
        assert!(read(&FIXTURE[..at]).is_err(), "truncated at {at}");
        let mut flipped = FIXTURE.to_vec();
        flipped[at] ^= 1;
        assert!(read(&flipped).is_err(), "flipped at {at}");
    }
    assert!(read(&FIXTURE.repeat(2)).is_err());
    let newer = read(br#"{"standbyRewind":{"version":2}}"#).unwrap_err();
    assert!(newer.to_string().contains("newer plugin"), "{newer}");
}
