//! Python virtual environments for tests and benchmarks, created from pinned requirements on first
//! use and shared between clones.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PYTHON_VERSION: &str = include_str!("../../../.python-version").trim_ascii();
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

/// The path of a program of the workspace, as built with the same profile as the running test.
pub fn built_program(name: &str) -> io::Result<PathBuf> {
    // Cargo puts programs in `PROFILE`, and tests below `PROFILE/build`.
    let test = std::env::current_exe()?;
    let build = test.ancestors().find(|path| path.ends_with("build"));
    let outside = || io::Error::other(format!("{} is not where cargo built it", test.display()));
    Ok(build.ok_or_else(outside)?.with_file_name(name))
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
        Self::get_with(&python(PYTHON_VERSION)?, name, requirements)
    }

    /// Like [`Venv::get`], with the interpreter `python` instead of that of `.python-version`.
    pub fn get_with(python: &Path, name: &str, requirements: &str) -> io::Result<Self> {
        Self::get_in(&cache_directory().join("venvs"), python, name, requirements)
    }

    /// The environment with ZEO 6.3, ZODB 6.5, msgpack and the dependencies of their test suites.
    pub fn zeo() -> io::Result<Self> {
        Self::get("zeo-6.3", include_str!("../requirements/zeo-6.3.txt"))
    }

    /// [`Venv::zeo`] with `RelStorage` and its driver for `PostgreSQL`.
    pub fn relstorage() -> io::Result<Self> {
        let requirements = concat!(
            include_str!("../requirements/zeo-6.3.txt"),
            include_str!("../requirements/relstorage.txt")
        );
        Self::get_with(&python_for_relstorage()?, "relstorage", requirements)
    }

    /// [`Venv::relstorage`] with uvloop, which ZEO's client then uses as its event loop.
    pub fn relstorage_with_uvloop() -> io::Result<Self> {
        let requirements = concat!(
            include_str!("../requirements/zeo-6.3.txt"),
            include_str!("../requirements/relstorage.txt"),
            include_str!("../requirements/uvloop.txt")
        );
        Self::get_with(&python_for_relstorage()?, "relstorage-uvloop", requirements)
    }

    fn get_in(cache: &Path, python: &Path, name: &str, requirements: &str) -> io::Result<Self> {
        check_pinned(requirements)?;
        let identify = "import sys; print(sys.base_prefix, sys.version)";
        let interpreter = run(Command::new(python).args(["-c", identify]))?;
        let mut hasher = DefaultHasher::new();
        (interpreter, requirements).hash(&mut hasher);
        let venv = Self {
            directory: cache.join(format!("{name}-{:016x}", hasher.finish())),
        };
        install_once(&venv.directory, || venv.install(python, requirements))?;
        Ok(venv)
    }

    fn install(&self, python: &Path, requirements: &str) -> io::Result<()> {
        run(Command::new(python)
            .args(["-m", "venv"])
            .arg(&self.directory))?;
        let file = self.directory.join("requirements.txt");
        fs::write(&file, requirements)?;
        run(Command::new(self.bin("python"))
            .args(["-m", "pip", "install", "--quiet", "--no-input"])
            .args(["--disable-pip-version-check", "--requirement"])
            .arg(file))
        .map(drop)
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

/// An interpreter for ZEO 5, whose client fails on Python 3.12.
pub fn python_for_zeo_5() -> io::Result<PathBuf> {
    python("3.11")
}

/// An interpreter for `RelStorage` 4.3, whose cache crashes on Python 3.15.
pub fn python_for_relstorage() -> io::Result<PathBuf> {
    python("3.14")
}

/// That `version` of Python, which `micromamba` installs into the cache if it is not in `PATH`.
fn python(version: &str) -> io::Result<PathBuf> {
    let exact = format!("python{version}");
    if run(Command::new(&exact).args(["-c", "import ensurepip"])).is_ok() {
        return Ok(exact.into());
    }
    let prefix = cache_directory().join(format!("python-{version}"));
    install_once(&prefix, || {
        let mut create = Command::new("micromamba");
        create
            .args(["create", "--yes", "--override-channels"])
            .args(["--channel=conda-forge", &format!("python={version}")])
            .arg("--prefix")
            .arg(&prefix);
        run(&mut create).map(drop).map_err(|error| {
            let needs =
                format!("this needs `{exact}` with its venv module, or `micromamba`, in PATH");
            io::Error::new(error.kind(), format!("{needs}: {error}"))
        })
    })?;
    Ok(prefix.join("bin/python3"))
}

/// Lets `install` create `directory`, unless an earlier call has completed. An environment contains
/// its own path, so it cannot be built elsewhere and renamed.
fn install_once(directory: &Path, install: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    fs::create_dir_all(directory.parent().expect("it is in the cache"))?;
    let lock = File::create(directory.with_added_extension("lock"))?;
    lock.lock()?;
    if directory.join(INSTALLED).exists() {
        return Ok(());
    }
    eprintln!("installing {} ...", directory.display());
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    install()?;
    fs::write(directory.join(INSTALLED), "")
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
        let program = command.get_program().display();
        io::Error::new(error.kind(), format!("cannot start {program}: {error}"))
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
