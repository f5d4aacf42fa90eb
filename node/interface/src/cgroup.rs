//! Finds the process's cgroups, of version 1 or 2.

use std::path::{Path, PathBuf};

use procfs_core::{FromRead as _, ProcessCGroups};

/// The directories that may hold the files of `controller`: that of the process's cgroup, and then
/// those of its ancestors. A container may see its own cgroup at the mount point although its path is
/// longer, so not all of them exist. `root` is `/` outside tests.
#[must_use]
pub fn cgroups(root: &Path, controller: &str) -> Vec<PathBuf> {
    let memberships = ProcessCGroups::from_file(root.join("proc/self/cgroup"));
    let mut directories = Vec::new();
    for cgroup in memberships.into_iter().flatten() {
        let mut mount = root.join("sys/fs/cgroup");
        if cgroup.controllers.iter().any(|name| name == controller) {
            mount.push(controller);
        } else if !cgroup.controllers.is_empty() {
            continue;
        }
        let groups = Path::new(cgroup.pathname.trim_start_matches('/')).ancestors();
        directories.extend(groups.map(|group| mount.join(group)));
    }
    directories
}
