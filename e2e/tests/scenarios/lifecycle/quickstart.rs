//! The tutorial's `sh` blocks run as written, in one shell, and print what the page says. The local
//! Kubernetes stands in for kind's default cluster: one host, with the CPU that kind leaves of two.

use std::path::Path;
use std::process::Stdio;

use regex_lite::Regex;
use rustix::process::{Pid, Signal, kill_process_group};
use standby_dist::release::VERSION;
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::progress::Progress;
use standby_e2e::{images, paths, programs};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::runner::{OPERATORS, TestEnv};

const PAGE: &str = include_str!("../../../../docs/quickstart.md");
const CLIENT_POD: &str = include_str!("../../../../docs/samples/etcdctl.yaml");
/// The files of the clone that the page names.
const CLONE: [&str; 2] = ["charts", "docs"];
const BOTH_KEYS: &str = "/shop/apples\n12\n/shop/pears\n7\n";
const OPERATOR_PODS: &str =
    "--namespace=standby-system --selector=app.kubernetes.io/instance=standby";
/// The nodes and the relays.
const CLUSTER_PODS: &str = "--selector=app.kubernetes.io/managed-by=standby-operator";
/// What kind's own pods leave of two CPUs.
const FREE_MILLICORES: usize = 1_050;
/// The only departure from the page: the Kubernetes runs, its images are loaded, and the plugin is built.
const PRELUDE: &str = r#"set -euo pipefail
kind() { :; }
kubectl config rename-context "$(kubectl config current-context)" kind-standby
docker() {
  case "$*" in
    *"--target binaries --output target/binaries "*) install -D -t target/binaries "$PLUGIN" ;;
  esac
}
"#;
/// The line that follows the output of a block.
const END: &str = "-- end of block --";

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let directory = tempfile::tempdir()?;
    load_images(env, directory.path()).await?;
    api.helm(&["uninstall", RELEASE, "-n", OPERATOR_NAMESPACE, "--wait"])
        .await?;
    // Without the Lease, the replicas race to create it, as they do in a new Kubernetes.
    api.shell(OPERATOR_NAMESPACE, "kubectl delete leases --all")
        .await?;
    let outcome = async {
        imitate_kind(env).await?;
        follow_page(env, directory.path()).await
    };
    let outcome = Box::pin(outcome).await;
    for name in HOSTS {
        api.kubectl(&["uncordon", &env.cluster.host(name).node()])
            .await?;
    }
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    outcome
}

/// Loads Standby's images under the names that the page gives them, and a stand-in for etcd's.
async fn load_images(env: &TestEnv, directory: &Path) -> Result<()> {
    let mut archives = Vec::new();
    for name in ["standby-operator", "standby-node"] {
        let archive = directory.join(format!("{name}.tar"));
        images::pack(&Profile::Fast.binary(name), name, VERSION, &archive)?;
        archives.push(archive);
    }
    let pod: serde_json::Value = serde_yaml::from_str(CLIENT_POD)?;
    let image = pod["spec"]["containers"][0]["image"].as_str();
    let image = image.ok_or_else(|| Error::Unexpected("the client pod has no image".into()))?;
    let etcdctl = programs::build_etcd(&Progress::new())?.path("etcdctl");
    let archive = directory.join("etcdctl.tar");
    images::pack_as_root(&etcdctl, "etcdctl", image, &archive)?;
    archives.push(archive);
    env.cluster.load(&archives).await
}

/// Leaves one host schedulable, and reserves all of its CPU but [`FREE_MILLICORES`].
async fn imitate_kind(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let [only, second, third] = HOSTS.map(|name| env.cluster.host(name).node());
    api.kubectl(&["cordon", &second, &third]).await?;
    let cpus = api
        .kubectl(&[
            "get",
            "node",
            &only,
            "-o=jsonpath={.status.allocatable.cpu}",
        ])
        .await?;
    let cpus: usize = cpus.trim().parse().map_err(|_| {
        Error::Unexpected(format!(
            "{only} has {cpus:?} CPUs, which is no whole number"
        ))
    })?;
    let ballast = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "system", "namespace": env.namespace},
        "spec": {"nodeName": only, "containers": [{
            "name": "pause",
            "image": "docker.io/local/pause:1",
            "resources": {"requests": {
                "cpu": format!("{}m", (1_000 * cpus).saturating_sub(FREE_MILLICORES)),
            }},
        }]},
    });
    api.apply_text(&ballast.to_string()).await.map(drop)
}

async fn follow_page(env: &TestEnv, directory: &Path) -> Result<()> {
    let mut shell = Shell::start(env, directory)?;
    shell.run(PRELUDE).await?;
    let namespace = &env.namespace;
    shell
        .run(&format!(
            "kubectl config set-context --current --namespace={namespace}\n"
        ))
        .await?;
    for section in PAGE.split("\n## ").skip(1) {
        let mut outputs: Vec<String> = Vec::new();
        for block in section.split("```").skip(1).step_by(2) {
            match (block.split_once('\n'), outputs.last()) {
                (Some(("sh", commands)), _) => outputs.push(shell.run(commands).await?),
                (Some(("text", shown)), Some(output)) => expect_ending(output, shown)?,
                _ => return Err(Error::Unexpected(format!("unknown block: {block}"))),
            }
        }
        let heading = section.lines().next().unwrap_or_default();
        check_prose(&mut shell, heading, &outputs.concat()).await?;
    }
    Ok(())
}

/// Checks what a section says in words about its `output`.
async fn check_prose(shell: &mut Shell, heading: &str, output: &str) -> Result<()> {
    let holds = match heading {
        "Install" => return expect_quiet_start(shell, OPERATOR_PODS).await,
        "Create a cluster" => {
            expect_quiet_start(shell, OPERATOR_PODS).await?;
            return expect_quiet_start(shell, CLUSTER_PODS).await;
        }
        "Fail over" => {
            let deleted = Regex::new(r#"pod "(db-\d)" deleted"#)?.captures(output);
            let primary = Regex::new(r"state +(db-\d)")?.captures(output);
            deleted
                .zip(primary)
                .is_some_and(|(old, new)| old[1] != new[1])
        }
        "Test harder faults" => ["kill", "freeze", "data"]
            .iter()
            .all(|check| output.contains(&format!("passed   {check}"))),
        "Rewind" => output.ends_with(BOTH_KEYS),
        "Back up" => Regex::new(r"RESTORABLE-FROM.*\n\d")?.is_match(output),
        "Write" | "Install the plugin" | "Restore" | "Clean up" | "Demos" => true,
        _ => return Err(Error::Unexpected(format!("no check for `## {heading}`"))),
    };
    ensure(holds, || format!("`## {heading}` printed:\n{output}"))
}

/// Checks that the selected pods call their build unoptimized, and have logged no warning or error.
async fn expect_quiet_start(shell: &mut Shell, pods: &str) -> Result<()> {
    let command = format!("kubectl logs {pods} --tail=-1 --max-log-requests=10 --prefix\n");
    let log = shell.run(&command).await?;
    let warning = Regex::new(r#""level":"(WARN|ERROR)""#)?;
    let warnings: Vec<&str> = log.lines().filter(|line| warning.is_match(line)).collect();
    ensure(warnings.is_empty(), || warnings.join("\n"))?;
    ensure(log.contains("not for production or benchmarks"), || {
        format!("no pod of {pods} says that its build is unoptimized")
    })
}

/// Checks that `output` ends as `shown`, except for column widths, ages and the numbers of nodes.
fn expect_ending(output: &str, shown: &str) -> Result<()> {
    let varying = Regex::new(r"^(db-\d|(\d+[ms])+)$")?;
    let words = |text: &str| -> Vec<String> {
        let masked = |word| varying.replace(word, "*").into_owned();
        text.split_whitespace().map(masked).collect()
    };
    ensure(words(output).ends_with(&words(shown)), || {
        format!("the page shows:\n{shown}but the commands printed:\n{output}")
    })
}

/// The reader's shell. Dropping it also terminates its background jobs.
struct Shell {
    process: Child,
    group: Option<Pid>,
    output: Lines<BufReader<ChildStdout>>,
}

impl Shell {
    /// `directory` stands in for the clone, so that the page's files stay out of the real one.
    fn start(env: &TestEnv, directory: &Path) -> Result<Self> {
        let layout = env.cluster.layout;
        for name in CLONE {
            std::os::unix::fs::symlink(paths::repository().join(name), directory.join(name))?;
        }
        let kubeconfig = directory.join("kubeconfig");
        std::fs::copy(layout.kubeconfig(), &kubeconfig)?;
        let path = format!("{}:{}", layout.bin().display(), std::env::var("PATH")?);
        let mut process = Command::new("bash")
            .current_dir(directory)
            .env("PATH", path)
            .env("KUBECONFIG", kubeconfig)
            .env("PLUGIN", Profile::Fast.binary("kubectl-standby"))
            .env("NO_PROXY", layout.whole_subnet())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()?;
        Ok(Self {
            group: process.id().and_then(|id| Pid::from_raw(id.cast_signed())),
            output: BufReader::new(process.stdout.take().expect("piped")).lines(),
            process,
        })
    }

    /// Runs `commands`, and prints and returns their standard output.
    async fn run(&mut self, commands: &str) -> Result<String> {
        eprintln!("$ {commands}");
        // No command may read the following ones as its input.
        let script = format!("{{\n{commands}}} </dev/null\necho '{END}'\n");
        let input = self.process.stdin.as_mut().expect("piped");
        input.write_all(script.as_bytes()).await?;
        let mut output = String::new();
        while let Some(line) = self.output.next_line().await? {
            if line == END {
                return Ok(output);
            }
            eprintln!("{line}");
            output.extend([line.as_str(), "\n"]);
        }
        Err(Error::Unexpected(format!("a command failed:\n{commands}")))
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            // The group is gone if the shell has failed without a job.
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}
