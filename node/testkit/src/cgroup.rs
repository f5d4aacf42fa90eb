//! A cgroup (v1 or v2) that limits test processes. Creating one needs root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result};

const ROOT: &str = "/sys/fs/cgroup";

/// A cgroup with one limit. It is removed on drop, so its processes must have exited by then.
#[derive(Debug)]
pub struct Cgroup {
    directory: PathBuf,
}

impl Cgroup {
    /// A cgroup with `quota_us` of CPU time in every 100 ms.
    pub fn with_cpu(quota_us: u64) -> Result<Self> {
        Self::create("cpu", ["cpu.cfs_quota_us", "cpu.max"], quota_us)
    }

    /// A cgroup whose processes are killed beyond `bytes` of memory.
    pub fn with_memory(bytes: u64) -> Result<Self> {
        let group = Self::create("memory", ["memory.limit_in_bytes", "memory.max"], bytes)?;
        // On a machine with swap, they would only be swapped out. Each version has one of these files,
        // unless the kernel cannot swap.
        for file in ["memory.swappiness", "memory.swap.max"] {
            if group.directory.join(file).exists() {
                group.write(file, 0)?;
            }
        }
        Ok(group)
    }

    /// Creates a cgroup, and writes `limit` to the file `v1` or `v2`, depending on the host's version.
    fn create(controller: &str, [v1, v2]: [&str; 2], limit: u64) -> Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let root = Path::new(ROOT);
        let (parent, file) = if root.join("cgroup.controllers").exists() {
            // systemd enables only the controllers that its units use. Without root, the next step fails.
            let _ = fs::write(
                root.join("cgroup.subtree_control"),
                format!("+{controller}"),
            );
            (root.to_owned(), v2)
        } else {
            (root.join(controller), v1)
        };
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let group = Self {
            directory: parent.join(format!("standby-test-{}-{number}", std::process::id())),
        };
        fs::create_dir(&group.directory).with_context(|| {
            format!(
                "cannot create {}, which needs root",
                group.directory.display()
            )
        })?;
        group.write(file, limit)?;
        Ok(group)
    }

    fn write(&self, file: &str, value: u64) -> Result<()> {
        let file = self.directory.join(file);
        fs::write(&file, value.to_string())
            .with_context(|| format!("cannot write {}", file.display()))
    }

    /// Moves a process into the cgroup.
    pub fn add(&self, pid: u32) -> Result<()> {
        self.write("cgroup.procs", pid.into())
    }

    /// A command that enters the cgroup and then runs `program`, so that all of the program's memory
    /// is counted.
    #[must_use]
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]);
        command
            .arg(self.directory.join("cgroup.procs"))
            .arg(program);
        command
    }

    /// One of the amounts in `memory.stat`, in bytes.
    pub fn memory_bytes(&self, name: &str) -> Result<u64> {
        let stat = fs::read_to_string(self.directory.join("memory.stat"))?;
        let amount = stat
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(amount
            .with_context(|| format!("memory.stat lacks {name}"))?
            .parse()?)
    }

    /// The number of its processes that the kernel has killed for lack of memory.
    pub fn oom_kills(&self) -> Result<u64> {
        let read = |file| fs::read_to_string(self.directory.join(file));
        let events = read("memory.events").or_else(|_| read("memory.oom_control"))?;
        let count = events
            .lines()
            .find_map(|line| line.strip_prefix("oom_kill "));
        Ok(count.context("the kernel does not count kills")?.parse()?)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.directory);
    }
}

/// The peak resident memory of a running process, less the files that it has mapped now.
pub fn peak_mib(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = |name: &str| -> Option<u64> {
        let field = status.lines().find_map(|line| line.strip_prefix(name))?;
        field.split_whitespace().next()?.parse().ok()
    };
    let sizes = kib("VmHWM:").zip(kib("RssFile:"));
    let (peak, mapped) = sizes.context("the process has exited")?;
    Ok(peak.saturating_sub(mapped) >> 10)
}
