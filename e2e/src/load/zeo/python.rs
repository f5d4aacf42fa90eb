//! Runs the programs in `e2e/python` and the tools of their virtual environments.

use std::path::{Path, PathBuf};

use standby_venv::Venv;
use tokio::process::Command;

use crate::cluster::layout::Layout;
use crate::error::{Error, Result};
use crate::paths::repository;
use standby_workload::now_us;

/// A Python environment for the clients of one local Kubernetes.
#[derive(Clone)]
pub struct Python {
    venv: Venv,
    layout: Layout,
    network_namespace: String,
}

impl Python {
    /// The environment with ZEO and ZODB. Installs it on first use.
    pub fn zeo(layout: Layout) -> Result<Self> {
        Self::new(Venv::zeo(), layout)
    }

    /// The environment with Zope and Selenium. Installs it on first use.
    pub fn zope(layout: Layout) -> Result<Self> {
        let requirements = include_str!("../../../python/zope-requirements.txt");
        Self::new(Venv::get("zope", requirements), layout)
    }

    /// The environment with Plone. Installs it on first use.
    pub fn plone(layout: Layout) -> Result<Self> {
        let requirements = include_str!("../../../python/plone-requirements.txt");
        Self::new(Venv::get("plone", requirements), layout)
    }

    fn new(venv: std::io::Result<Venv>, layout: Layout) -> Result<Self> {
        let venv = venv.map_err(|error| Error::Machine(format!("Python packages: {error}")))?;
        Ok(Self {
            venv,
            layout,
            network_namespace: layout.clients(),
        })
    }

    /// Moves the clients to a host, given by its Node name. They then use that host's relay, and
    /// the kernel's default TCP settings.
    #[must_use]
    pub fn on_host(mut self, node: &str) -> Self {
        node.clone_into(&mut self.network_namespace);
        self
    }

    /// Runs an installed program in the clients' network namespace.
    pub fn program(&self, name: &str) -> Command {
        self.wrapped_program(&[], name)
    }

    /// Like [`Python::program`], through a command that executes its remaining arguments.
    pub fn wrapped_program(&self, wrapper: &[&str], name: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.network_namespace))
            .args(wrapper)
            .arg(self.venv.bin(name))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .kill_on_drop(true);
        command
    }

    /// Runs a file of `e2e/python` in the clients' network namespace.
    pub fn script(&self, file: &str) -> Command {
        let mut command = self.program("python");
        command.arg(repository().join("e2e/python").join(file));
        command
    }

    /// Creates a directory for caches and logs, which is removed with the local Kubernetes.
    pub fn create_directory(&self, name: &str) -> Result<PathBuf> {
        let clients = self.layout.directory().join("clients");
        let directory = clients.join(format!("{name}-{}", now_us()));
        std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
        Ok(directory)
    }
}

/// Starts a program in the background, with its standard error appended to `log`.
pub fn spawn_logged(command: &mut Command, log: &Path) -> Result<tokio::process::Child> {
    let file = std::fs::File::options().create(true).append(true).open(log);
    command.stderr(file.map_err(Error::file("open", log))?);
    command.spawn().map_err(|source| Error::Start {
        program: crate::command::display(command),
        source,
    })
}
