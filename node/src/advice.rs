//! The advice in the errors about a damaged volume or a wrong directory. The node gives it when it
//! cannot start or must exit, and `repair` when it cannot salvage the volume.

use std::path::Path;

use standby_store::volume::Volume;

/// Where ZODB's file is, from its own directory, buildout's `var`, and the buildout.
const DATA_FS_PATHS: [&str; 3] = ["Data.fs", "filestorage/Data.fs", "var/filestorage/Data.fs"];

/// Where etcd's database is, from its data directory and from `member`.
const ETCD_DB_PATHS: [&str; 2] = ["member/snap/db", "snap/db"];

/// What to do about a volume that `repair` can salvage.
pub(crate) const SALVAGE_ADVICE: &str = "keep this volume unless another node is in sync; \
    `standby-node repair` salvages it (see \"The only copy is damaged\" in docs/troubleshooting.md)";

/// The cause for which a volume needs more than a new log or new metadata files.
pub(crate) const STATE_LOST: &str = "the state is damaged or lost, and the log cannot recreate it";

/// What to do about a volume that `repair` cannot salvage.
pub(crate) const STATE_LOST_ADVICE: &str = "keep this volume until another node, a backup or a \
    volume snapshot has replaced it (see \"The only copy is damaged\" in docs/troubleshooting.md)";

/// A cause of damage that a start cannot tell from a failing disk.
pub(crate) const LIVE_COPY_ADVICE: &str = "If this is a copy that was made while the node ran, as \
    with cp or tar, its files are from different moments: stop the node and copy it again, or use a \
    backup";

/// What to do about a data directory that has files, but no identity.
pub(crate) fn for_missing_identity(dir: &Path) -> String {
    let find = |names: &[&str]| {
        let mut paths = names.iter().map(|name| dir.join(name));
        paths.find(|path| path.is_file())
    };
    if let Some(file) = find(&DATA_FS_PATHS) {
        format!(
            "it holds a ZODB FileStorage, which a node cannot serve in place. Copy it into a new \
             directory with `standby-node import {} --blob-dir BLOBS --data-dir NEW` (see \
             docs/migrating-from-zodb.md)",
            file.display()
        )
    } else if find(&ETCD_DB_PATHS).is_some() {
        // The database file alone may lack the latest writes, which only etcd's log has.
        "it holds etcd's data, which a node cannot serve in place. Start that etcd, and copy its data \
         into a new directory with `standby-node import URL --data-dir NEW` (see \
         docs/migrating-from-etcd.md)"
            .to_owned()
    } else if Volume::exists(dir) {
        SALVAGE_ADVICE.to_owned()
    } else {
        "keep these files, and use an empty directory for a new node".to_owned()
    }
}
