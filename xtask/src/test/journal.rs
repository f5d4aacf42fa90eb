//! The jobs that have passed in an unfinished run, one on each line of a file. The file's name
//! depends on the sources, so a result never counts for other code.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo;

pub struct Journal {
    path: PathBuf,
    file: File,
    passed: Vec<String>,
}

impl Journal {
    /// Opens the journal of `run` on the checkout `root`. Returns `None` outside a git repository.
    pub fn open(directory: &Path, root: &Path, run: &str, restart: bool) -> Result<Option<Self>> {
        let mut git = Command::new("git");
        git.current_dir(root).args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ]);
        let Ok(files) = cargo::output(&mut git) else {
            eprintln!("git cannot list the sources, so this run cannot be resumed");
            return Ok(None);
        };
        let mut hash = DefaultHasher::new();
        run.hash(&mut hash);
        // The run's own output may be redirected to a file in the checkout.
        for name in files
            .split('\0')
            .filter(|name| name.contains('/') || name.starts_with("Cargo."))
        {
            (name, std::fs::read(root.join(name)).ok()).hash(&mut hash);
        }
        std::fs::create_dir_all(directory)?;
        let path = directory.join(format!("{:016x}", hash.finish()));
        let file = File::options()
            .create(true)
            .append(true)
            .open(&path)
            .with_context(|| path.display().to_string())?;
        let mut text = std::fs::read_to_string(&path)?;
        // An unfinished line could be the name of another job.
        text.truncate(
            text.rfind('\n')
                .filter(|_| !restart)
                .map_or(0, |end| end + 1),
        );
        file.set_len(text.len() as u64)?;
        let passed: Vec<String> = text.lines().map(str::to_owned).collect();
        if !passed.is_empty() {
            eprintln!(
                "resuming: {} jobs have passed on these sources; --restart runs them again",
                passed.len()
            );
        }
        Ok(Some(Self { path, file, passed }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn has_passed(&self, name: &str) -> bool {
        self.passed.iter().any(|passed| passed == name)
    }

    pub fn record_pass(&self, name: &str) -> Result<()> {
        Ok(writeln!(&self.file, "{name}")?)
    }

    pub fn remove(self) -> Result<()> {
        Ok(std::fs::remove_file(self.path)?)
    }
}
