//! Python virtual environments for tests and benchmarks, created from pinned requirements on first
//! use and shared between clones.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Written last, so that an interrupted installation is repeated.
const INSTALLED: &str = "installed";

/// `~/.cache/standby`, the cache that all clones share.
pub fn cache_directory() -> PathBuf {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/root".into()));
    let caches = std::env::var_os("XDG_CACHE_HOME");
    caches
        .map_or_else(|| home().join(".cache"), PathBuf::from)
        .join("standby")
}

/// The path of `prometheus` or `promtool`: where `cargo xtask test` has unpacked it, or else in `PATH`.
pub fn prometheus_program(name: &str) -> PathBuf {
    let unpacked = cache_directory().join("prometheus/usr/bin").join(name);
    if unpacked.exists() {
        unpacked
    } else {
        name.into()
    }
}

/// A virtual environment with its requirements installed.
#[derive(Clone, Debug)]
pub struct Venv {
    directory: PathBuf,
}

impl Venv {
    /// Returns the environment for `requirements`, the text of a requirements file, and creates it
    /// if it is not cached. Blocks while another process creates the same one.
    pub fn get(name: &str, requirements: &str) -> io::Result<Self> {
        Self::get_in(&cache_directory().join("venvs"), name, requirements)
    }

    /// The environment with ZEO 6.2, ZODB 6.4, msgpack and the dependencies of their test suites.
    pub fn zeo() -> io::Result<Self> {
        Self::get("zeo-6.2", include_str!("../requirements/zeo-6.2.txt"))
    }

    /// [`Venv::zeo`] with `RelStorage` and its driver for `PostgreSQL`.
    pub fn relstorage() -> io::Result<Self> {
        let requirements = concat!(
            include_str!("../requirements/zeo-6.2.txt"),
            include_str!("../requirements/relstorage.txt")
        );
        Self::get("relstorage", requirements)
    }

    /// [`Venv::relstorage`] with uvloop, which ZEO's client then uses as its event loop.
    pub fn relstorage_with_uvloop() -> io::Result<Self> {
        let requirements = concat!(
            include_str!("../requirements/zeo-6.2.txt"),
            include_str!("../requirements/relstorage.txt"),
            include_str!("../requirements/uvloop.txt")
        );
        Self::get("relstorage-uvloop", requirements)
    }

    fn get_in(cache: &Path, name: &str, requirements: &str) -> io::Result<Self> {
        check_pinned(requirements)?;
        let interpreter =
            run(Command::new("python3")
                .args(["-c", "import sys; print(sys.base_prefix, sys.version)"]))?;
        let mut hasher = DefaultHasher::new();
        (interpreter, requirements).hash(&mut hasher);
        let key = format!("{name}-{:016x}", hasher.finish());
        let venv = Self {
            directory: cache.join(&key),
        };
        fs::create_dir_all(cache)?;
        // A virtual environment contains its own path, so it cannot be built elsewhere and renamed.
        let lock = File::create(cache.join(format!("{key}.lock")))?;
        lock.lock()?;
        if !venv.directory.join(INSTALLED).exists() {
            eprintln!(
                "installing Python packages into {} ...",
                venv.directory.display()
            );
            venv.install(requirements)?;
        }
        Ok(venv)
    }

    fn install(&self, requirements: &str) -> io::Result<()> {
        run(Command::new("python3")
            .args(["-m", "venv", "--clear"])
            .arg(&self.directory))?;
        let file = self.directory.join("requirements.txt");
        fs::write(&file, requirements)?;
        run(Command::new(self.bin("python"))
            .args(["-m", "pip", "install", "--quiet", "--no-input"])
            .args(["--disable-pip-version-check", "--requirement"])
            .arg(file))?;
        fs::write(self.directory.join(INSTALLED), "")
    }

    /// The path of an installed program, such as `python` or `runzeo`.
    pub fn bin(&self, program: &str) -> PathBuf {
        self.directory.join("bin").join(program)
    }

    /// A command that runs the interpreter, and leaves no `__pycache__` in the repository.
    pub fn python(&self) -> Command {
        let mut command = Command::new(self.bin("python"));
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        command
    }
}

/// An unpinned requirement would make the cached environment differ from a fresh one.
fn check_pinned(requirements: &str) -> io::Result<()> {
    let unpinned = requirements
        .lines()
        .map(|line| line.split(['#', ';']).next().unwrap_or_default().trim())
        .find(|line| !line.is_empty() && !line.contains("=="));
    match unpinned {
        Some(line) => Err(io::Error::other(format!(
            "the requirement `{line}` must be pinned with `==`"
        ))),
        None => Ok(()),
    }
}

fn run(command: &mut Command) -> io::Result<Vec<u8>> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| {
        let advice = "install Python 3 with its venv module (Debian: python3-venv)";
        io::Error::new(
            error.kind(),
            format!("cannot start {command:?}: {error}; {advice}"),
        )
    })?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    Err(io::Error::other(format!(
        "{command:?} failed ({}): {}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr).trim_end()
    )))
}

#[cfg(test)]
mod tests;
