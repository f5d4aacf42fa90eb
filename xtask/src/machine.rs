//! Checks the machine's prerequisites and installs missing Debian packages.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

/// Files needed to compile, each with its Debian package. A relative path is resolved against the
/// directories of PATH.
const BUILD_PACKAGES: &[(&str, &str)] = &[
    ("cc", "gcc"),
    #[cfg(target_os = "linux")]
    ("/usr/include/stdio.h", "libc6-dev"),
    // Builds jemalloc, the allocator of the node and the operator.
    ("make", "make"),
];

/// Files needed by the tests that run real processes, each with its Debian package.
const PROCESS_TEST_PACKAGES: &[(&str, &str)] = &[
    ("bash", "bash"),
    ("curl", "curl"),
    // Brings libfaketime, whose own path depends on the architecture.
    ("faketime", "faketime"),
    ("fusermount3", "fuse3"),
    ("losetup", "mount"),
    ("ip", "iproute2"),
    ("setpriv", "util-linux"),
    ("unshare", "util-linux"),
];

/// Files needed by the local Kubernetes, each with its Debian package.
const CLUSTER_PACKAGES: &[(&str, &str)] = &[
    ("bash", "bash"),
    ("conntrack", "conntrack"),
    ("fsfreeze", "util-linux"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("openssl", "openssl"),
    ("losetup", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mkfs.xfs", "xfsprogs"),
    ("mount", "mount"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
    ("pkg-config", "pkg-config"),
    ("setsid", "util-linux"),
    ("sysctl", "procps"),
    ("/usr/include/seccomp.h", "libseccomp-dev"),
];

/// Files needed by the e2e test that edits a Zope site, each with its Debian package.
const BROWSER_PACKAGES: &[(&str, &str)] = &[
    ("chromium", "chromium"),
    ("chromedriver", "chromium-driver"),
];

/// Files that only the full tier needs, each with its Debian package: for the examples of the manual
/// in Java and Node.js, and for a virtual machine.
const FULL_TIER_PACKAGES: &[(&str, &str)] = &[
    ("javac", "default-jdk-headless"),
    ("mvn", "maven"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("pg_ctlcluster", "postgresql"),
    ("busybox", "busybox-static"),
    (
        "/usr/share/keyrings/debian-archive-keyring.gpg",
        "debian-archive-keyring",
    ),
    ("mkfs.ext4", "e2fsprogs"),
    ("qemu-system-x86_64", "qemu-system-x86"),
];

/// The oldest Go that builds Kubernetes.
const GO_MIN: (u32, u32) = (1, 27);

/// What a command requires of the machine. Each level includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Needs {
    /// Compiling the Rust crates.
    Build,
    /// Building Go programs: the tests use a real etcd and Helm.
    Go,
    /// Running the local Kubernetes.
    Cluster,
}

/// Checks the machine, and installs missing packages where `apt-get` is available.
pub fn prepare(needs: Needs) -> Result<()> {
    check_prerequisites(needs)?;
    let mut required = BUILD_PACKAGES.to_vec();
    if needs >= Needs::Go {
        required.extend(PROCESS_TEST_PACKAGES);
    }
    if needs == Needs::Cluster {
        required.extend(CLUSTER_PACKAGES);
    }
    install_missing(&required)?;
    if needs == Needs::Cluster {
        for module in ["br_netfilter", "loop", "overlay"] {
            // Fails harmlessly where the module is built into the kernel.
            let _ = Command::new("modprobe").args(["--quiet", module]).output();
        }
    }
    Ok(())
}

/// Installs a headless browser if there is none.
pub fn prepare_browser() -> Result<()> {
    install_missing(BROWSER_PACKAGES)
}

/// Installs what the full tier needs, if it is missing.
pub fn prepare_full_tier() -> Result<()> {
    install_missing(FULL_TIER_PACKAGES)
}

/// Checks for the programs that `cargo xtask install` runs.
pub fn prepare_install() -> Result<()> {
    if let Some(program) = ["kubectl", "helm"]
        .into_iter()
        .find(|program| !exists(program))
    {
        bail!("this command needs {program} in PATH");
    }
    prepare_push()
}

/// Installs the program that pushes images.
pub fn prepare_push() -> Result<()> {
    install_missing(&[("skopeo", "skopeo")])
}

/// Checks that static binaries can be linked, which would otherwise fail only after all is compiled.
pub fn check_static_linking() -> Result<()> {
    if cfg!(target_os = "linux") {
        install_missing(BUILD_PACKAGES)?;
        link_static_program(&mut Command::new("cc"))?;
    }
    Ok(())
}

fn link_static_program(compiler: &mut Command) -> Result<()> {
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    let source = directory.path().join("empty.c");
    std::fs::write(&source, "int main(void) { return 0; }\n")?;
    compiler
        .arg("-static")
        .arg(source)
        .current_dir(directory.path());
    let output = compiler.output().context("cannot start cc")?;
    if !output.status.success() {
        bail!(
            "this command links static binaries, and needs the static C library: on Fedora and RHEL, \
             install glibc-static\n{}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}

fn install_missing(required: &[(&str, &'static str)]) -> Result<()> {
    let packages = missing(required);
    if !packages.is_empty() {
        install(&packages)?;
        let still_missing = missing(required);
        if !still_missing.is_empty() {
            bail!(
                "still missing after installation: {}",
                still_missing.join(", ")
            );
        }
    }
    Ok(())
}

/// Checks what a package manager cannot provide.
fn check_prerequisites(needs: Needs) -> Result<()> {
    let mut unmet = Vec::new();
    if needs == Needs::Cluster && !cfg!(target_os = "linux") {
        unmet.push("Linux, because hosts are Linux namespaces".to_owned());
    }
    if needs == Needs::Cluster && user_id() != Some(0) {
        unmet.push(
            "root, for namespaces, mounts and cgroups (sudo env \"PATH=$PATH\" \"HOME=$HOME\" cargo \
             xtask ...)"
                .to_owned(),
        );
    }
    if needs >= Needs::Go {
        unmet.extend(unmet_go_requirement());
    }
    if !unmet.is_empty() {
        bail!("this command needs {}", unmet.join("; "));
    }
    Ok(())
}

fn unmet_go_requirement() -> Option<String> {
    let (major, minor) = GO_MIN;
    match stdout_of("go", &["env", "GOVERSION"]) {
        Some(version) if is_recent(&version) => None,
        Some(version) => Some(format!("Go {major}.{minor} or later: found {version}")),
        None => Some(format!(
            "Go {major}.{minor} or later in PATH: see https://go.dev/dl"
        )),
    }
}

fn stdout_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn user_id() -> Option<u32> {
    stdout_of("id", &["-u"])?.parse().ok()
}

fn is_recent(version: &str) -> bool {
    let mut numbers = version
        .trim_start_matches("go")
        .split('.')
        .map(str::parse::<u32>);
    let mut next = || numbers.next().and_then(Result::ok).unwrap_or(0);
    (next(), next()) >= GO_MIN
}

fn missing(needed: &[(&str, &'static str)]) -> Vec<&'static str> {
    let absent = needed.iter().filter(|(file, _)| !exists(file));
    let mut packages: Vec<_> = absent.map(|(_, package)| *package).collect();
    packages.sort_unstable();
    packages.dedup();
    packages
}

/// Whether a file exists. A relative path is resolved against the directories of PATH.
pub fn exists(file: &str) -> bool {
    if file.starts_with('/') {
        return Path::new(file).exists();
    }
    let path = std::env::var("PATH").unwrap_or_default();
    let directories = path.split(':').chain(["/usr/sbin", "/sbin"]);
    directories
        .into_iter()
        .any(|directory| Path::new(directory).join(file).exists())
}

fn install(packages: &[&str]) -> Result<()> {
    let list = packages.join(" ");
    if !exists("apt-get") || user_id() != Some(0) {
        bail!("install these packages (Debian's names): {list}");
    }
    eprintln!("installing {list} ...");
    let install = [
        &["install", "-y", "-qq", "--no-install-recommends"],
        packages,
    ]
    .concat();
    for arguments in [&["update", "-qq"][..], &install] {
        let output = Command::new("apt-get")
            .args(arguments)
            .env("DEBIAN_FRONTEND", "noninteractive")
            .output()
            .context("cannot start apt-get")?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            bail!("`apt-get {}` failed: {stderr}", arguments.join(" "));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
