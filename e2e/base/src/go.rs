//! Compiles the modules in `e2e/go`. Binaries are cached per source version and shared between clones.

pub mod modules;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use sha2::{Digest, Sha256};

use self::modules::Module;
use crate::error::{Error, Result};
use crate::paths::{cache_directory, repository};
use crate::progress::Progress;

fn go_version() -> Result<String> {
    let output = Command::new("go")
        .arg("version")
        .output()
        .map_err(|source| Error::Start {
            program: "go version".into(),
            source,
        })?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Module {
    fn source(&self) -> PathBuf {
        repository().join("e2e/go").join(self.directory)
    }

    /// The cache directory for exactly these sources, flags and compiler version.
    fn target(&self, go: &str) -> Result<PathBuf> {
        let mut hash = Sha256::new();
        hash_files(&self.source(), &mut hash)?;
        for text in [
            self.tags,
            self.ldflags,
            self.experiments,
            go,
            if self.cgo { "cgo" } else { "" },
        ] {
            hash.update(text.as_bytes());
            hash.update([0]);
        }
        let name = format!("{}-{}", self.directory, &hex::encode(hash.finalize())[..16]);
        Ok(cache_directory().join("bin").join(name))
    }

    /// Returns the directory with the programs, after building them unless they are cached.
    pub fn build(&self, progress: &Progress) -> Result<PathBuf> {
        // Concurrent tests would otherwise write to the same staging directory.
        static BUILDING: Mutex<()> = Mutex::new(());
        let target = self.target(&go_version()?)?;
        let lock = || BUILDING.lock().unwrap_or_else(PoisonError::into_inner);
        let _building = (!target.exists()).then(lock);
        if target.exists() {
            return Ok(target);
        }
        // Two clones may build at once. Each uses its own directory, and the first rename wins.
        let staging = target.with_file_name(format!(".{}-{}", self.directory, std::process::id()));
        std::fs::create_dir_all(&staging).map_err(Error::file("create", &staging))?;
        for (name, package) in self.programs {
            self.compile(&staging.join(name), name, package, progress)?;
        }
        for link in self.links {
            let path = staging.join(link);
            std::os::unix::fs::symlink(self.programs[0].0, &path)
                .map_err(Error::file("link", &path))?;
        }
        if std::fs::rename(&staging, &target).is_err() && !target.exists() {
            return Err(Error::Unexpected(format!(
                "cannot create {}",
                target.display()
            )));
        }
        // The directory still exists only if another clone won the rename.
        let _ = std::fs::remove_dir_all(&staging);
        Ok(target)
    }

    /// A `go` command in the module's directory, with the settings of its build.
    pub fn go(&self) -> Command {
        let mut command = Command::new("go");
        command
            .current_dir(self.source())
            .env("CGO_ENABLED", if self.cgo { "1" } else { "0" })
            .env("GOEXPERIMENT", self.experiments)
            .env("GOFLAGS", "-buildvcs=false")
            .env("GOWORK", "off");
        command
    }

    fn compile(&self, output: &Path, name: &str, package: &str, progress: &Progress) -> Result<()> {
        let bar = progress.counted(&format!("building {} ({name})", self.title));
        bar.set_message("fetching modules");
        let listed = self
            .go()
            .args(["list", "-deps", "-tags", self.tags, package])
            .output()
            .map_err(|source| Error::Start {
                program: "go list".into(),
                source,
            })?;
        bar.set_length(
            u64::try_from(listed.stdout.lines().count())
                .unwrap_or(1)
                .max(1),
        );
        bar.set_message("compiling");
        let mut command = self.go();
        if Path::new(name)
            .extension()
            .is_some_and(|extension| extension == "test")
        {
            command.args(["test", "-c", "-vet=off"]);
        } else {
            command.args(["build", "-v"]);
        }
        command.args(["-trimpath", "-tags", self.tags, "-ldflags", self.ldflags]);
        // Modules whose speed does not matter turn optimization off in this file.
        if let Ok(flags) = std::fs::read_to_string(self.source().join("gcflags")) {
            command.args(["-gcflags", flags.trim()]);
        }
        command.arg("-o").arg(output).arg(package);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|source| Error::Start {
                program: "go build".into(),
                source,
            })?;
        // `-v` prints the name of each compiled package. Any other line is an error message.
        let mut errors = String::new();
        let stderr = child.stderr.take().expect("standard error is piped");
        for line in BufReader::new(stderr)
            .lines()
            .map_while(std::result::Result::ok)
        {
            if line.contains(' ') {
                errors.push_str(&line);
                errors.push('\n');
            } else {
                bar.inc(1);
            }
        }
        let status = child.wait().map_err(|source| Error::Start {
            program: "go build".into(),
            source,
        })?;
        bar.done();
        if status.success() {
            return Ok(());
        }
        Err(Error::Failed {
            command: format!("go build {package} (in {})", self.source().display()),
            status: status.to_string(),
            stderr: errors,
        })
    }
}

fn hash_files(directory: &Path, hash: &mut Sha256) -> Result<()> {
    let mut names = std::fs::read_dir(directory)
        .map_err(Error::file("read", directory))?
        .map(|entry| entry.map(|entry| entry.file_name()))
        .collect::<std::io::Result<Vec<_>>>()
        .map_err(Error::file("read", directory))?;
    names.sort();
    for name in names {
        let path = directory.join(&name);
        hash.update(name.as_encoded_bytes());
        if path.is_dir() {
            hash_files(&path, hash)?;
        } else {
            hash.update(std::fs::read(&path).map_err(Error::file("read", &path))?);
        }
    }
    Ok(())
}
