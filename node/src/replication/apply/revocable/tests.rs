use super::*;

/// An endless snapshot that holds a reference while it is open.
struct Endless {
    _files: Arc<()>,
}

impl SnapshotSource for Endless {
    fn position(&self) -> Position {
        Position::START
    }

    fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, MachineError> {
        Ok(Some(SnapshotChunk::new()))
    }
}

#[test]
fn a_revoked_snapshot_releases_its_files_and_fails_instead_of_ending() {
    let files = Arc::new(());
    let mut outgoing = Outgoing::default();
    let mut snapshot = outgoing.track(
        Box::new(Endless {
            _files: Arc::clone(&files),
        }),
        0,
        Arc::default(),
    );
    assert!(matches!(snapshot.next_chunk(), Ok(Some(_))));
    outgoing.revoke_all();
    assert_eq!(Arc::strong_count(&files), 1);
    assert!(snapshot.next_chunk().is_err());
}
