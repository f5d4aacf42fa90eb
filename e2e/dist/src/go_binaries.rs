//! Builds Kubernetes, etcd, containerd and the other Go programs from the pinned modules in
//! `e2e/go`. Binaries are cached per source version and shared between clones; none is downloaded.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use sha2::{Digest, Sha256};

use standby_e2e_base::error::{Error, Result, ensure};
use standby_e2e_base::paths::{cache_directory, repository};
use standby_e2e_base::progress::Progress;

/// A Go module in `e2e/go` and the programs built from it.
pub struct Module {
    /// The module's directory under `e2e/go`. Part of the cache key.
    pub directory: &'static str,
    /// The name in progress messages.
    pub title: &'static str,
    /// Names and packages. A name that ends in `.test` is built from the package's tests.
    programs: &'static [(&'static str, &'static str)],
    /// Symlinks to the first program, which is a multi-call binary.
    links: &'static [&'static str],
    cgo: bool,
    tags: &'static str,
    ldflags: &'static str,
}

const STRIPPED: &str = "-s -w";
const KUBE_FLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.37.1 \
    -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=37";
const CONTAINERD_FLAGS: &str =
    "-s -w -X github.com/containerd/containerd/v2/version.Version=v2.4.2";

/// The modules of a local Kubernetes, smallest first so that build errors show early.
pub const MODULES: &[Module] = &[
    Module {
        directory: "pause",
        title: "pause",
        programs: &[("pause", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "runc",
        title: "runc 1.5.2",
        programs: &[("runc", "github.com/opencontainers/runc")],
        cgo: true,
        tags: "seccomp urfave_cli_no_docs netgo osusergo",
        ldflags: "-s -w -extldflags -static",
        ..DEFAULTS
    },
    Module {
        directory: "cni",
        title: "CNI plugins 1.9.1",
        programs: &[
            (
                "bridge",
                "github.com/containernetworking/plugins/plugins/main/bridge",
            ),
            (
                "loopback",
                "github.com/containernetworking/plugins/plugins/main/loopback",
            ),
            (
                "host-local",
                "github.com/containernetworking/plugins/plugins/ipam/host-local",
            ),
        ],
        ..DEFAULTS
    },
    Module {
        directory: "etcd",
        title: "etcd 3.7.3",
        programs: &[
            ("etcd", "go.etcd.io/etcd/server/v3"),
            ("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
            ("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
        ],
        ..DEFAULTS
    },
    Module {
        directory: "containerd",
        title: "containerd 2.4.2",
        programs: &[
            (
                "containerd",
                "github.com/containerd/containerd/v2/cmd/containerd",
            ),
            (
                "containerd-shim-runc-v2",
                "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
            ),
            ("ctr", "github.com/containerd/containerd/v2/cmd/ctr"),
        ],
        tags: "no_btrfs no_devmapper no_zfs",
        ldflags: CONTAINERD_FLAGS,
        ..DEFAULTS
    },
    Module {
        directory: "kube",
        title: "Kubernetes 1.37.1",
        programs: &[("kube", ".")],
        links: &[
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
            "kubelet",
            "kube-proxy",
            "kubectl",
        ],
        ldflags: KUBE_FLAGS,
        ..DEFAULTS
    },
    Module {
        directory: "provisioner",
        title: "volume provisioner",
        programs: &[("provisioner", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "coredns",
        title: "CoreDNS 1.15.0",
        programs: &[("coredns", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "helm",
        title: "Helm 4.3.1",
        programs: &[("helm", "helm.sh/helm/v4/cmd/helm")],
        ..DEFAULTS
    },
];

/// etcd's load generator, used only by `bench etcd`.
pub const BENCHMARK: Module = Module {
    directory: "benchmark",
    title: "etcd's benchmark",
    programs: &[("benchmark", "go.etcd.io/etcd/v3/tools/benchmark")],
    ..DEFAULTS
};

/// The history checker, used by the e2e tests and `soak`.
pub const HISTORY_CHECKER: Module = Module {
    directory: "judge",
    title: "history checker",
    programs: &[("judge", ".")],
    ..DEFAULTS
};

/// etcd's client with default settings, used by the demo and `bench failover`.
const DEFAULT_CLIENT: Module = Module {
    directory: "client",
    title: "etcd's Go client",
    programs: &[("client", ".")],
    ..DEFAULTS
};

/// etcd's published tests, used by `conformance etcd`.
const ETCD_TESTS: Module = Module {
    directory: "etcdtests",
    title: "etcd's tests",
    programs: &[
        ("common.test", "go.etcd.io/etcd/tests/v3/common"),
        ("e2e.test", "go.etcd.io/etcd/tests/v3/e2e"),
    ],
    tags: "e2e",
    ..DEFAULTS
};

/// The tests of Kubernetes' storage layer, used by `conformance etcd`.
const KUBE_STORAGE_TESTS: Module = Module {
    directory: "kubestorage",
    title: "Kubernetes' storage tests",
    programs: &[
        ("kube-etcd3.test", "k8s.io/apiserver/pkg/storage/etcd3"),
        (
            "kube-factory.test",
            "k8s.io/apiserver/pkg/storage/storagebackend/factory",
        ),
    ],
    ..DEFAULTS
};

/// The S3 server of the tests and the benchmark of backups.
const S3_SERVER: Module = Module {
    directory: "s3",
    title: "versitygw 1.8.0",
    programs: &[("versitygw", "github.com/versity/versitygw/cmd/versitygw")],
    ..DEFAULTS
};

const DEFAULTS: Module = Module {
    directory: "",
    title: "",
    programs: &[],
    links: &[],
    cgo: false,
    tags: "",
    ldflags: STRIPPED,
};

/// The locations of the built programs.
#[derive(Clone, Debug, Default)]
pub struct Programs {
    directories: Vec<PathBuf>,
}

impl Programs {
    /// The path of a program.
    ///
    /// # Panics
    /// If no built module provides the program, which is a bug in the harness.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directories
            .iter()
            .map(|directory| directory.join(name))
            .find(|path| path.exists())
            .unwrap_or_else(|| panic!("no Go module provides the program `{name}`"))
    }

    /// The path of a program as a string, for configuration files and arguments.
    pub fn text(&self, name: &str) -> String {
        self.path(name).to_string_lossy().into_owned()
    }

    /// The directory that contains a program.
    ///
    /// # Panics
    /// Like [`Programs::path`].
    pub fn directory_of(&self, name: &str) -> PathBuf {
        self.path(name)
            .parent()
            .expect("a program has a parent directory")
            .to_owned()
    }
}

/// Builds all of [`MODULES`] that are not cached.
pub fn build_all(progress: &Progress) -> Result<Programs> {
    let go = go_version()?;
    let mut programs = Programs::default();
    let missing = MODULES
        .iter()
        .filter(|module| module.cached(&go).is_ok_and(|found| found.is_none()));
    let total = missing.count();
    let mut number = 0;
    for module in MODULES {
        if module.cached(&go)?.is_none() {
            number += 1;
        }
        programs.directories.push(module.build(
            &go,
            &format!("{number} of {total}: "),
            progress,
        )?);
    }
    Ok(programs)
}

/// Builds the modules in the given directories unless they are cached.
pub fn build_some(directories: &[&str], progress: &Progress) -> Result<Programs> {
    let go = go_version()?;
    let mut programs = Programs::default();
    for module in MODULES
        .iter()
        .filter(|module| directories.contains(&module.directory))
    {
        programs.directories.push(module.build(&go, "", progress)?);
    }
    Ok(programs)
}

/// Builds etcd and its load generator unless they are cached.
pub fn build_benchmark(progress: &Progress) -> Result<Programs> {
    let go = go_version()?;
    let mut programs = Programs::default();
    for module in MODULES
        .iter()
        .filter(|module| module.directory == "etcd")
        .chain([&BENCHMARK])
    {
        programs.directories.push(module.build(&go, "", progress)?);
    }
    Ok(programs)
}

/// Builds the history checker unless it is cached.
pub fn build_history_checker(progress: &Progress) -> Result<Programs> {
    let directory = HISTORY_CHECKER.build(&go_version()?, "", progress)?;
    Ok(Programs {
        directories: vec![directory],
    })
}

/// Builds etcd's tools and tests, and optionally Kubernetes' storage tests, unless they are cached.
pub fn build_conformance(kubernetes: bool, progress: &Progress) -> Result<Programs> {
    let go = go_version()?;
    let mut programs = build_some(&["etcd"], progress)?;
    for module in std::iter::once(&ETCD_TESTS).chain(kubernetes.then_some(&KUBE_STORAGE_TESTS)) {
        programs.directories.push(module.build(&go, "", progress)?);
    }
    Ok(programs)
}

/// The directory with the certificates of etcd's tests, in Go's module cache.
pub fn etcd_fixtures() -> Result<PathBuf> {
    let mut command = ETCD_TESTS.go();
    // Unlike `go list -m`, this downloads the module if the module cache was cleaned.
    command.args(["list", "-find", "-f", "{{.Module.Dir}}"]);
    let output = command.arg(ETCD_TESTS.programs[1].1).output();
    let output = output.map_err(|source| Error::Start {
        program: "go list".into(),
        source,
    })?;
    ensure(output.status.success(), || {
        format!("go list: {}", String::from_utf8_lossy(&output.stderr))
    })?;
    Ok(Path::new(String::from_utf8_lossy(&output.stdout).trim()).join("fixtures"))
}

/// Builds the S3 server unless it is cached, and returns its path.
pub fn build_s3_server(progress: &Progress) -> Result<PathBuf> {
    let directory = S3_SERVER.build(&go_version()?, "", progress)?;
    Ok(directory.join(S3_SERVER.programs[0].0))
}

/// Builds the client with default settings unless it is cached, and returns its path.
pub fn build_default_client(progress: &Progress) -> Result<PathBuf> {
    let directory = DEFAULT_CLIENT.build(&go_version()?, "", progress)?;
    Ok(directory.join(DEFAULT_CLIENT.programs[0].0))
}

/// Finds the programs in the cache without building any.
pub fn find_all() -> Result<Programs> {
    let go = go_version()?;
    let mut programs = Programs::default();
    for module in MODULES {
        let directory = module.cached(&go)?.ok_or_else(|| {
            Error::Unexpected(format!(
                "{} is not built yet: run `cargo xtask up` first",
                module.title
            ))
        })?;
        programs.directories.push(directory);
    }
    Ok(programs)
}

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
            go,
            if self.cgo { "cgo" } else { "" },
        ] {
            hash.update(text.as_bytes());
            hash.update([0]);
        }
        let name = format!("{}-{}", self.directory, &hex(&hash.finalize())[..16]);
        Ok(cache_directory().join("bin").join(name))
    }

    fn cached(&self, go: &str) -> Result<Option<PathBuf>> {
        Ok(Some(self.target(go)?).filter(|directory| directory.exists()))
    }

    fn build(&self, go: &str, label: &str, progress: &Progress) -> Result<PathBuf> {
        let target = self.target(go)?;
        if target.exists() {
            return Ok(target);
        }
        let bin = target.parent().expect("the target has a parent directory");
        std::fs::create_dir_all(bin).map_err(Error::file("create", bin))?;
        // Two clones may build at once. Each uses its own directory, and the first rename wins.
        let staging = bin.join(format!(".{}-{}", self.directory, std::process::id()));
        std::fs::create_dir_all(&staging).map_err(Error::file("create", &staging))?;
        for (name, package) in self.programs {
            self.compile(&staging.join(name), name, package, label, progress)?;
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

    fn go(&self) -> Command {
        let mut command = Command::new("go");
        command
            .current_dir(self.source())
            .env("CGO_ENABLED", if self.cgo { "1" } else { "0" })
            .env("GOFLAGS", "-buildvcs=false")
            .env("GOWORK", "off");
        command
    }

    fn compile(
        &self,
        output: &Path,
        name: &str,
        package: &str,
        label: &str,
        progress: &Progress,
    ) -> Result<()> {
        let bar = progress.counted(&format!("building {label}{} ({name})", self.title));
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
        if Path::new(name).extension().is_some_and(|it| it == "test") {
            command.args(["test", "-c", "-vet=off"]);
        } else {
            command.args(["build", "-v"]);
        }
        command.args(["-trimpath", "-tags", self.tags, "-ldflags", self.ldflags]);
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

/// Formats bytes as lowercase hexadecimal.
///
/// # Panics
/// Never: every nibble is a hexadecimal digit.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        text.push(char::from_digit(u32::from(byte >> 4), 16).expect("a nibble is a digit"));
        text.push(char::from_digit(u32::from(byte & 15), 16).expect("a nibble is a digit"));
        text
    })
}
