//! Keeps data from the users that are neither its owner nor in its group. The group keeps its access,
//! because Kubernetes grants a volume to a pod through `fsGroup`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{geteuid, umask};

/// Restricts everything that this process creates from now on.
pub(crate) fn restrict_new_files() {
    umask(umask(Mode::RWXO) | Mode::RWXO);
}

/// Restricts a directory that an earlier version has filled, without cutting off `shared`. That includes
/// its entries, because the root of a volume often belongs to another user.
pub(crate) fn restrict_directory(dir: &Path, shared: Option<&Path>) {
    let Ok(dir) = dir.canonicalize() else { return };
    let shared = shared.and_then(|shared| shared.canonicalize().ok());
    let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()).chain([dir]) {
        let leads_to_shared = shared.as_ref().is_some_and(|to| to.starts_with(&path));
        if !leads_to_shared && let Err(error) = restrict(&path) {
            tracing::warn!(%error, path = %path.display(), "other users may be able to read this");
        }
    }
}

/// Even root leaves another user's file alone: the node that uses it next may be among the others.
fn restrict(path: &Path) -> std::io::Result<()> {
    const OTHERS: u32 = 0o007;
    let found = fs::symlink_metadata(path)?;
    if found.is_symlink() || found.uid() != geteuid().as_raw() || found.mode() & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(found.mode() & !OTHERS))
}
